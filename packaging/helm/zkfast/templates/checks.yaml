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
{{- /* The servers must listen on that port for each other and for the jobs. */}}
{{- if and (not .Values.tls.plainClients) (not .Values.networkPolicy.enabled) }}
  {{- fail "With tls.plainClients=false, only the network policy closes port 2181. Set networkPolicy.enabled=true, or tls.plainClients=true." }}
{{- end }}
{{- $sasl := merge (dict) (.Values.sasl | default dict) (dict "clients" "accept" "quorum" "none") }}
{{- if and (not $sasl.secretName) (or (eq $sasl.clients "require") (ne $sasl.quorum "none")) }}
  {{- fail "sasl.clients and sasl.quorum need sasl.secretName." }}
{{- end }}
{{- if not (dig "enabled" true (.Values.readinessProbe | default dict)) }}
  {{- fail "Without the readinessProbe, an update or a node drain can lose the quorum. Leave it enabled." }}
{{- end }}
{{- if and .Values.networkPolicy.allowExternal .Values.networkPolicy.clients }}
  {{- fail "networkPolicy.allowExternal admits any address. Set it to false to use networkPolicy.clients." }}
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
{{- end }}

{{- if (.Values.bitnami).enabled }}{{ include "zkfast.takeover" . }}{{ end }}
