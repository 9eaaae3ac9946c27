{{- /* Refuses values that contradict each other or the running ensemble. values.schema.json checks each value alone. */}}
{{- $name := include "zkfast.name" . }}
{{- $voters := sub .Values.replicas .Values.observers }}
{{- $unavailable := int .Values.disruptionBudget.maxUnavailable }}
{{- /* The name of the CronJob, NAME-backup, may have 52 characters. */}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,43}[a-z0-9])?$" $name) }}
  {{- fail "The name must start with a letter and have at most 45 letters, digits and hyphens. Set fullnameOverride." }}
{{- end }}
{{- if and (lt $voters 3) (or (ne $voters 1) (ne (int .Values.replicas) 1)) }}
  {{- fail "An ensemble needs 3 voters to survive a restart. Raise replicas, or set replicas=1 and observers=0 for a trial." }}
{{- end }}
{{- if and (gt $unavailable 1) (ge (mul 2 $unavailable) $voters) }}
  {{- fail "disruptionBudget.maxUnavailable must be less than half of the voters, or a node drain can lose the quorum." }}
{{- end }}
{{- if and .Values.backup.enabled (not .Values.admin.enabled) }}
  {{- fail "Backups need admin.enabled. See docs/kubernetes.md, \"Create an administrator\"." }}
{{- end }}
{{- if and (not .Values.tls.secretName) (or (ne .Values.tls.quorum "none") (not .Values.tls.plainClients)) }}
  {{- fail "tls.quorum and tls.plainClients need tls.secretName." }}
{{- end }}
{{- $sasl := merge (dict) (.Values.sasl | default dict) (dict "clients" "accept" "quorum" "none") }}
{{- if and (not $sasl.secretName) (or (eq $sasl.clients "require") (ne $sasl.quorum "none")) }}
  {{- fail "sasl.clients and sasl.quorum need sasl.secretName." }}
{{- end }}
{{- if not (dig "enabled" true (.Values.readinessProbe | default dict)) }}
  {{- fail "Without the readinessProbe, an update or a node drain can lose the quorum. Leave it enabled." }}
{{- end }}
{{- range .Values.env }}
  {{- if and $sasl.secretName (eq .name "JDK_JAVA_OPTIONS") }}
    {{- fail "With sasl.secretName, the chart sets JDK_JAVA_OPTIONS itself. Put your flags into JVMFLAGS." }}
  {{- end }}
  {{- if has .name (list "ZOO_SERVERS" "ZOO_MY_ID" "ZOO_INIT_LIMIT" "ZOO_SYNC_LIMIT" "ZOO_AUTOPURGE_PURGEINTERVAL" "ZOO_CFG_EXTRA") }}
    {{- fail (printf "The chart sets %s itself. Remove it from env, and put lines of zoo.cfg into config." .name) }}
  {{- end }}
{{- end }}

{{- /* Under another name, Helm would delete the running StatefulSet and start an empty ensemble. */}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if and .Release.IsUpgrade (not $set) }}
  {{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
    {{- $notes := .metadata.annotations | default dict }}
    {{- $isEnsemble := has (first .spec.template.spec.containers).name (list "zkfast" "zookeeper") }}
    {{- if and $isEnsemble (eq (get $notes "meta.helm.sh/release-name") $.Release.Name) (ne (get $notes "helm.sh/resource-policy") "keep") }}
      {{- fail (cat "This upgrade would start an empty ensemble in the place of" .metadata.name "(check bitnami.enabled, nameOverride and"
        "fullnameOverride). To add a second ensemble, annotate the first StatefulSet with helm.sh/resource-policy=keep.") }}
    {{- end }}
  {{- end }}
{{- end }}

{{- with $set.spec }}
  {{- /* Kubernetes would refuse the StatefulSet, but only after Helm has pointed the Services away from the running pods. */}}
  {{- if ne (toJson .selector.matchLabels) (include "zkfast.selector" $ | printf "{%s}" | fromYaml | toJson) }}
    {{- fail (printf "The StatefulSet %s selects other labels: %s. Check nameOverride and bitnami.enabled." $name (toJson .selector.matchLabels)) }}
  {{- end }}
  {{- $env := dict }}
  {{- range (first .template.spec.containers).env }}{{ $_ := set $env .name (.value | default "") }}{{ end }}

  {{- /* From 3 voters to 5, servers 1 and 2 could form a quorum by the old list while 3, 4 and 5 form one by the new list. */}}
  {{- with $env.ZOO_SERVERS }}
    {{- $running := sub (len (regexFindAll "\\S+" . -1)) (len (regexFindAll ":observer" . -1)) }}
    {{- if and (ne $voters $running) (ne $voters (int $.Values.reconfiguredVoters)) }}
      {{- fail (printf "This upgrade changes the voters from %d to %d. Correct replicas, or follow docs/kubernetes.md, \"Scale\"." $running $voters) }}
    {{- end }}
  {{- end }}

  {{- /* The upgrade from Bitnami's chart. Each row is a requirement, and whether it is violated. */}}
  {{- if and ($.Values.bitnami).enabled $env.ZOO_PORT_NUMBER }}
    {{- $on := dict }}
    {{- range $key, $value := $env }}{{ $_ := set $on $key (has $value (list "yes" "true")) }}{{ end }}
    {{- $claims := list }}
    {{- range list .volumeClaimTemplates (include "zkfast.claims" $ | fromYamlArray) }}
      {{- $each := list }}
      {{- range . }}{{ $each = append $each (list .metadata.name .spec.resources.requests.storage .spec.storageClassName | join " ") }}{{ end }}
      {{- $claims = append $claims (join ", " $each) }}
    {{- end }}
    {{- $first := printf "%s-0.%s-headless.%s.svc.%s:2888:3888" $name $name $.Release.Namespace $.Values.bitnami.clusterDomain }}
    {{- $old := first .template.spec.containers }}
    {{- $service := (lookup "v1" "Service" $.Release.Namespace $name).spec | default dict }}
    {{- $ports := list }}
    {{- range $service.ports }}{{ if eq .name "tcp-client" }}{{ $ports = append $ports (int .port) }}{{ end }}{{ end }}
    {{- $dropped := list }}
    {{- range $old.env }}
      {{- if and (regexMatch "^(ZOO_CFG_|(SERVER_)?JVMFLAGS)" .name) (or .value .valueFrom) (not (contains (quote .name) (toJson $.Values.env))) }}
        {{- $dropped = append $dropped .name }}
      {{- end }}
    {{- end }}
    {{- $isCustom := or (ne .podManagementPolicy "Parallel") $old.envFrom (contains "/zoo.cfg" (toJson $old.volumeMounts))
      (regexMatch "\"(labels|annotations)\":" (toJson .volumeClaimTemplates)) (and $env.ZOO_DATA_LOG_DIR (lt (len .volumeClaimTemplates) 2)) }}
    {{- range $requirement, $isViolated := dict
      (printf "storage and logStorage like the existing claims (%s)" (first $claims)) (ne (first $claims) (last $claims))
      (printf "minServerId 1, and server 1 at %s" $first) (not (regexMatch (printf "^%s(::1)?( |$)" $first) (get $env "ZOO_SERVERS")))
      "the route \"Replace only the image\", because of its configuration, claims or podManagementPolicy" $isCustom
      (printf "%s in env" (join ", " $dropped)) $dropped
      "client port 2181" (or (ne $env.ZOO_PORT_NUMBER "2181") (without $ports 2181))
      (printf "service.type=%v" $service.type) (ne ($service.type | default "ClusterIP") (($.Values.service).type | default "ClusterIP"))
      "tls.plainClients=false" (and $service (not $ports) $.Values.tls.plainClients)
      (printf "tls.clientAuth=%v" $env.ZOO_TLS_CLIENT_AUTH) (and $on.ZOO_TLS_CLIENT_ENABLE (ne (get $env "ZOO_TLS_CLIENT_AUTH") $.Values.tls.clientAuth))
      "sasl.secretName and sasl.clients" (and $on.ZOO_ENABLE_AUTH (or (not $sasl.secretName) (eq $sasl.clients "none")))
      "sasl.quorum=require" (and $on.ZOO_ENABLE_QUORUM_AUTH (ne $sasl.quorum "require"))
      "tls.secretName" (and $on.ZOO_TLS_CLIENT_ENABLE (not $.Values.tls.secretName))
      "the same tls.port" (and $on.ZOO_TLS_CLIENT_ENABLE (ne ($env.ZOO_TLS_PORT_NUMBER | default "3181") (include "zkfast.tlsPort" $)))
      "tls.quorum=require" (and $on.ZOO_TLS_QUORUM_ENABLE (ne $.Values.tls.quorum "require")) }}
      {{- if $isViolated }}{{ fail (printf "Taking over this ensemble needs %s. See docs/bitnami.md." $requirement) }}{{ end }}
    {{- end }}
  {{- end }}
{{- end }}
