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
{{- range .Values.env }}
  {{- if has .name (list "ZOO_SERVERS" "ZOO_MY_ID" "ZOO_INIT_LIMIT" "ZOO_SYNC_LIMIT" "ZOO_AUTOPURGE_PURGEINTERVAL" "ZOO_CFG_EXTRA") }}
    {{- fail (printf "The chart sets %s itself. Remove it from env, and put lines of zoo.cfg into config." .name) }}
  {{- end }}
{{- end }}

{{- /* From 3 voters to 5, servers 1 and 2 could form a quorum by the old list while 3, 4 and 5 form one by the new list. */}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  {{- range (first .spec.template.spec.containers).env }}
    {{- if eq .name "ZOO_SERVERS" }}
      {{- $running := sub (len (splitList "=" .value)) (len (splitList ":observer" .value)) }}
      {{- if and (ne $voters $running) (ne $voters (int $.Values.reconfiguredVoters)) }}
        {{- fail (printf "This upgrade changes the voters from %d to %d. Follow docs/kubernetes.md, \"Scale\"." $running $voters) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
