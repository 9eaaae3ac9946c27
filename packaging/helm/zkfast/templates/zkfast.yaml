{{- $name := include "zkfast.name" . -}}
{{- $tls := .Values.tls -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-members
  labels: {app.kubernetes.io/name: {{ $name }}}
spec:
  clusterIP: None
  # A member is ready only with a quorum, and needs the others' names to get one.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: {{ $name }}}
  ports:
    - {name: quorum, port: 2888}
    - {name: election, port: 3888}
    - {name: metrics, port: 7000}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/name: {{ $name }}}
spec:
  selector: {app.kubernetes.io/name: {{ $name }}}
  ports:
    {{- if $tls.plainClients }}
    - {name: client, port: 2181}
    {{- end }}
    {{- if $tls.secretName }}
    - {name: client-tls, port: 2281}
    {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/name: {{ $name }}}
spec:
  maxUnavailable: {{ .Values.disruptionBudget.maxUnavailable }}
  {{- if and (eq (int .Values.replicas) 1) (semverCompare ">=1.27-0" .Capabilities.KubeVersion.Version) }}
  # By default, a budget that requires no healthy pod refuses to evict a broken one, so no update could repair it.
  unhealthyPodEvictionPolicy: AlwaysAllow
  {{- end }}
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/name: {{ $name }}}
spec:
  serviceName: {{ $name }}-members
  # ZOO_SERVERS has a line for each. Changing this number alone does not change the ensemble.
  replicas: {{ .Values.replicas }}
  # One after the other, the first pod would wait for a quorum for ever.
  podManagementPolicy: Parallel
  # With Parallel, a RollingUpdate deletes a pod even while another is down, and ignores the disruption budget (kubernetes#96218).
  # update.sh replaces the pods instead. The null lets this file be applied over a set with RollingUpdate.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  minReadySeconds: 10
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}}
  template:
    metadata:
      labels: {app.kubernetes.io/name: {{ $name }}}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      {{- if .Values.onePodPerNode }}
      affinity:
        podAntiAffinity:
          # Two members on one node would take the quorum with it.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: {{ $name }}}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.zoneSpread }}
          labelSelector:
            matchLabels: {app.kubernetes.io/name: {{ $name }}}
      {{- include "zkfast.pod" . | nindent 6 }}
      containers:
        - name: zkfast
          image: {{ include "zkfast.image" . }}
          # The pod {{ $name }}-0 is server 1.
          command:
            - sh
            - -c
            - name=`uname -n`; ZOO_MY_ID=`expr "${name##*-}" + 1` exec /docker-entrypoint.sh zkServer.sh start-foreground
          # The super user, for backups, handovers and scaling.
          envFrom:
            - secretRef: {name: {{ include "zkfast.adminSecret" . }}, optional: {{ not .Values.admin.enabled }}}
          env:
            # No client ports here: Curator would replace its connect string with these hosts and ports.
            - name: ZOO_SERVERS
              value: >-
                {{- range until (int .Values.replicas) }}
                {{- $role := ternary ":observer" "" (ge . (sub $.Values.replicas $.Values.observers)) }}
                server.{{ add1 . }}={{ $name }}-{{ . }}.{{ $name }}-members:2888:3888{{ $role }}
                {{- end }}
            - {name: ZOO_INIT_LIMIT, value: "10"}
            - {name: ZOO_SYNC_LIMIT, value: "5"}
            - {name: ZOO_AUTOPURGE_PURGEINTERVAL, value: "1"}
            # A new pod's own name may still resolve to the address of the old one, hence all addresses.
            # The probes need the AdminServer, through which any pod could otherwise download and replace all data.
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
                secureClientPort=2281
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
                {{- range .Values.config }}
                {{ . }}
                {{- end }}
            {{- range .Values.env }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - {name: client, containerPort: 2181}
            {{- if $tls.secretName }}
            - {name: client-tls, containerPort: 2281}
            {{- end }}
            - {name: quorum, containerPort: 2888}
            - {name: election, containerPort: 3888}
            - {name: admin, containerPort: 8080}
            - {name: metrics, containerPort: 7000}
          # The port opens when the state is loaded, which may take up to half an hour here.
          startupProbe:
            httpGet: {path: /livez, port: admin}
            periodSeconds: 2
            failureThreshold: 900
          # It does not ask for a quorum: a restart would not bring one back.
          livenessProbe:
            httpGet: {path: /livez, port: admin}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          {{- include "zkfast.container" . | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /data, subPath: data}
            - {name: data, mountPath: /datalog, subPath: datalog}
            - {name: data, mountPath: /logs, subPath: logs}
            # Empty in each new pod, so that zoo.cfg follows the variables.
            - {name: conf, mountPath: /conf}
            # Backups that pass through standard input or output are buffered here.
            - {name: tmp, mountPath: /tmp}
            {{- if $tls.secretName }}
            - {name: tls, mountPath: /tls, readOnly: true}
            {{- end }}
      volumes:
        - {name: conf, emptyDir: {}}
        - {name: tmp, emptyDir: {}}
        {{- if $tls.secretName }}
        - name: tls
          secret: {secretName: {{ quote $tls.secretName }}, defaultMode: 0440}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        {{- include "zkfast.claim" .Values.storage | nindent 8 }}
