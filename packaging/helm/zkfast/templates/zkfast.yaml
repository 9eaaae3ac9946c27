{{- $name := include "zkfast.name" . -}}
{{- $tls := .Values.tls -}}
{{- $sasl := merge (dict) (.Values.sasl | default dict) (dict "clients" "accept" "quorum" "none") -}}
{{- $service := .Values.service | default dict -}}
{{- $ports := $service.ports | default dict -}}
{{- $nodePorts := $service.nodePorts | default dict -}}
{{- $tlsPort := include "zkfast.tlsPort" . -}}
{{- $selector := include "zkfast.podSelector" . -}}
{{- $domain := "" -}}
{{- if (.Values.bitnami).enabled }}{{ $domain = printf ".%s.svc.%s" .Release.Namespace .Values.bitnami.clusterDomain }}{{ end -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "zkfast.members" $ }}
  labels: {{ include "zkfast.labels" (list . "") }}
  {{- include "zkfast.annotations" (list . ($service.headless).annotations) | nindent 2 }}
spec:
  clusterIP: None
  # A member is ready only with a quorum, and needs the others' names to get one.
  publishNotReadyAddresses: true
  selector: { {{- $selector -}} }
  ports:
    - {name: quorum, port: 2888}
    - {name: election, port: 3888}
    - {name: metrics, port: 7000}
    {{- if (.Values.bitnami).enabled }}
    {{- include "zkfast.servicePort" (list "client" 2181 $ports.client "") | nindent 4 }}
    {{- if $tls.secretName }}
    {{- include "zkfast.servicePort" (list "client-tls" $tlsPort $ports.tls "") | nindent 4 }}
    {{- end }}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{ include "zkfast.labels" (list . "" $service.labels) }}
  {{- include "zkfast.annotations" (list . $service.annotations) | nindent 2 }}
spec:
  {{- omit $service "annotations" "labels" "ports" "nodePorts" "extraPorts" "headless"
    | include "zkfast.fields" | nindent 2 }}
  selector: { {{- $selector -}} }
  ports:
    {{- if $tls.plainClients }}
    {{- include "zkfast.servicePort" (list "client" 2181 $ports.client $nodePorts.client) | nindent 4 }}
    {{- end }}
    {{- if $tls.secretName }}
    {{- include "zkfast.servicePort" (list "client-tls" $tlsPort $ports.tls $nodePorts.tls) | nindent 4 }}
    {{- end }}
    {{- range $service.extraPorts }}
    - {{ toJson . }}
    {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{ include "zkfast.labels" (list . "") }}
  {{- include "zkfast.annotations" (list .) | nindent 2 }}
spec:
  maxUnavailable: {{ .Values.disruptionBudget.maxUnavailable }}
  {{- if and (eq (int .Values.replicas) 1) (semverCompare ">=1.27-0" .Capabilities.KubeVersion.Version) }}
  # By default, a budget that requires no healthy pod refuses to evict a broken one, so no update could repair it.
  unhealthyPodEvictionPolicy: AlwaysAllow
  {{- end }}
  selector:
    matchLabels: { {{- $selector -}} }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{ include "zkfast.labels" (list . "") }}
  {{- include "zkfast.annotations" (list .) | nindent 2 }}
spec:
  serviceName: {{ include "zkfast.members" $ }}
  # ZOO_SERVERS has a line for each. Changing this number alone does not change the ensemble.
  replicas: {{ .Values.replicas }}
  # One after the other, the first pod would wait for a quorum for ever.
  podManagementPolicy: Parallel
  # With Parallel, a RollingUpdate deletes a pod even while another is down, and ignores the disruption budget (kubernetes#96218).
  # update.sh replaces the pods instead. The null lets this file be applied over a set with RollingUpdate.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  # CoreDNS may return a replaced pod's old address for 30 s. Stopping the next server within that time can stall the election.
  minReadySeconds: 35
  selector:
    matchLabels: { {{- include "zkfast.selector" . -}} }
  template:
    metadata:
      labels: {{ include "zkfast.labels" (list . "" .Values.podLabels) }}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      {{- include "zkfast.podAccount" . | nindent 6 }}
      affinity:
      {{- range $kind, $rules := .Values.affinity }}
        {{ $kind }}: {{ toJson $rules }}
      {{- end }}
      {{- if not (hasKey (.Values.affinity | default dict) "podAntiAffinity") }}
        podAntiAffinity:
          {{- if .Values.onePodPerNode }}
          # Two members on one node would take the quorum with it.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { {{- include "zkfast.ownLabels" . -}} }
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 1
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { {{- include "zkfast.ownLabels" . -}} }
          {{- end }}
      {{- end }}
      topologySpreadConstraints:
        {{- range .Values.topologySpreadConstraints }}
        - {{ toJson . }}
        {{- else }}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.zoneSpread }}
          labelSelector:
            matchLabels: { {{- include "zkfast.ownLabels" . -}} }
        {{- end }}
      {{- include "zkfast.pod" . | nindent 6 }}
      {{- with .Values.initContainers }}
      initContainers: {{ toJson . }}
      {{- end }}
      containers:
        - name: zkfast
          image: {{ include "zkfast.image" (list . "") }}
          # The pod {{ $name }}-0 is server 1.
          command:
            - sh
            - -c
            - |-
              {{- if $tls.secretName }}
              {{- .Files.Get "files/certificate.sh" | trim | nindent 14 }}
              {{- end }}
              name=`uname -n`; ZOO_MY_ID=`expr "${name##*-}" + 1` exec /docker-entrypoint.sh zkServer.sh start-foreground
          # The super user, for backups, handovers and scaling.
          envFrom:
            - secretRef: {name: {{ include "zkfast.adminSecret" . }}, optional: {{ not .Values.admin.enabled }}}
          env:
            # No client ports here: Curator would replace its connect string with these hosts and ports.
            - name: ZOO_SERVERS
              value: >-
                {{- range until (int .Values.replicas) }}
                {{- $role := ternary ":observer" "" (ge . (sub $.Values.replicas $.Values.observers)) }}
                server.{{ add1 . }}={{ $name }}-{{ . }}.{{ include "zkfast.members" $ }}{{ $domain }}:2888:3888{{ $role }}
                {{- end }}
            - {name: ZOO_INIT_LIMIT, value: "10"}
            - {name: ZOO_SYNC_LIMIT, value: "5"}
            - {name: ZOO_AUTOPURGE_PURGEINTERVAL, value: "1"}
            {{- if and (.Values.bitnami).enabled (not (.Values.logStorage).enabled) }}
            - {name: ZOO_DATA_LOG_DIR, value: /data}
            {{- end }}
            {{- if $tls.secretName }}
            - {name: KEY_STORE, value: {{ quote $tls.keyStore }}}
            {{- end }}
            {{- include "zkfast.saslVariable" . | nindent 12 }}
            # A new pod's own name may still resolve to the address of the old one, hence all addresses.
            # Before you enable snapshots or reconfig, follow docs/kubernetes.md, "Create an administrator".
            - name: ZOO_CFG_EXTRA
              value: >-
                clientPort=2181
                quorumListenOnAllIPs=true
                admin.snapshot.enabled={{ .Values.admin.enabled }}
                admin.restore.enabled=false
                {{- if not (regexMatch "(^|[ .])historyRetention=" (join " " .Values.config)) }}
                historyRetention=24h
                {{- end }}
                reconfigEnabled={{ .Values.admin.enabled }}
                metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider
                {{- if $tls.secretName }}
                secureClientPort={{ include "zkfast.tlsPort" . }}
                ssl.keyStore.location=/tls/{{ $tls.keyStore }}
                ssl.trustStore.location=/tls/{{ $tls.clientTrustStore }}
                ssl.clientAuth={{ $tls.clientAuth }}
                {{- end }}
                {{- if ne $tls.quorum "none" }}
                sslQuorum={{ ne $tls.quorum "accept" }}
                portUnification={{ ne $tls.quorum "require" }}
                ssl.quorum.keyStore.location=/tls/{{ $tls.keyStore }}
                ssl.quorum.trustStore.location=/tls/{{ $tls.quorumTrustStore }}
                {{- end }}
                {{- if and $sasl.secretName (ne $sasl.clients "none") }}
                authProvider.sasl=org.apache.zookeeper.server.auth.SASLAuthenticationProvider
                {{- end }}
                {{- if eq $sasl.clients "require" }}
                sessionRequireClientSASLAuth=true
                {{- end }}
                {{- if ne $sasl.quorum "none" }}
                quorum.auth.enableSasl=true
                quorum.auth.learnerRequireSasl={{ ne $sasl.quorum "accept" }}
                quorum.auth.serverRequireSasl={{ eq $sasl.quorum "require" }}
                {{- end }}
                {{- range .Values.config }}
                {{ . }}
                {{- end }}
            {{- range .Values.env }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - {name: client, containerPort: 2181}
            {{- if $tls.secretName }}
            - {name: client-tls, containerPort: {{ include "zkfast.tlsPort" . }}}
            {{- end }}
            - {name: quorum, containerPort: 2888}
            - {name: election, containerPort: 3888}
            - {name: admin, containerPort: 8080}
            - {name: metrics, containerPort: 7000}
          # The port opens when the state is loaded, which may take up to half an hour here.
          {{- list . "startupProbe" "{httpGet: {path: /livez, port: admin}, periodSeconds: 2, failureThreshold: 900}"
            | include "zkfast.probe" | nindent 10 }}
          # It does not ask for a quorum: a restart would not bring one back.
          {{- list . "livenessProbe" "{httpGet: {path: /livez, port: admin}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}"
            | include "zkfast.probe" | nindent 10 }}
          {{- list . "readinessProbe" "{httpGet: {path: /readyz, port: admin}, periodSeconds: 2, timeoutSeconds: 2}"
            | include "zkfast.probe" | nindent 10 }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          {{- include "zkfast.container" . | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /data, subPath: data}
            {{- if (.Values.logStorage).enabled }}
            - {name: data-log, mountPath: /datalog}
            {{- else }}
            - {name: data, mountPath: /datalog, subPath: datalog}
            {{- end }}
            - {name: data, mountPath: /logs, subPath: logs}
            # Empty in each new pod, so that zoo.cfg follows the variables.
            - {name: conf, mountPath: /conf}
            # Backups that pass through standard input or output are buffered here.
            - {name: tmp, mountPath: /tmp}
            {{- if $tls.secretName }}
            - {name: tls, mountPath: /tls, readOnly: true}
            {{- end }}
            {{- include "zkfast.saslMount" . | nindent 12 }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
        {{- range .Values.sidecars }}
        - {{ toJson . }}
        {{- end }}
      volumes:
        - {name: conf, emptyDir: {}}
        - {name: tmp, emptyDir: {}}
        {{- if $tls.secretName }}
        - name: tls
          secret: {secretName: {{ quote $tls.secretName }}, defaultMode: 0440}
        {{- end }}
        {{- include "zkfast.saslVolume" . | nindent 8 }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    {{- include "zkfast.claims" . | nindent 4 }}
