{{/* `helm upgrade --reuse-values` omits the values that the previous chart lacked, hence (.Values.a).b and the defaults here. */}}

{{- define "zkfast.name" -}}
{{- $suffix := .Values.nameOverride | default (ternary "zookeeper" "" (not (empty (.Values.bitnami).enabled))) -}}
{{ .Values.fullnameOverride | default (contains $suffix .Release.Name | ternary .Release.Name (print .Release.Name "-" $suffix)) }}
{{- end }}

{{/* The headless Service. */}}
{{- define "zkfast.members" -}}
{{ include "zkfast.name" . }}-{{ if (.Values.bitnami).enabled }}headless{{ else }}members{{ end }}
{{- end }}

{{/* The labels that select the servers' pods, for use between braces. Kubernetes refuses to change them. */}}
{{- define "zkfast.selector" -}}
{{- if (.Values.bitnami).enabled -}}
app.kubernetes.io/component: zookeeper, app.kubernetes.io/instance: {{ quote .Release.Name }}, app.kubernetes.io/name: {{ .Values.nameOverride | default "zookeeper" }}
{{- else -}}
app.kubernetes.io/name: {{ include "zkfast.name" . }}
{{- end }}
{{- end }}

{{/* Labels, from a list: the context, a job's name or "" for the servers, and optionally more labels. The chart's own take precedence. */}}
{{- define "zkfast.labels" -}}
{{- $root := first . }}
{{- $own := include "zkfast.selector" $root }}
{{- with index . 1 }}{{ $own = printf "app.kubernetes.io/name: %s-%s" (include "zkfast.name" $root) . }}{{ end }}
{{- $more := dict }}
{{- range append (slice . 2) $root.Values.commonLabels }}{{ $more = merge $more (default (dict) .) }}{{ end }}
{{- $own = printf "{%s}" $own }}
{{- if $more }}{{ merge (fromYaml $own) $more | toJson }}{{ else }}{{ $own }}{{ end }}
{{- end }}

{{/* An image, from a list: the context, and a reference or "" for the servers' image. A registry in the reference stays. */}}
{{- define "zkfast.image" -}}
{{- $values := (first .).Values }}
{{- $image := last . | default (printf "%s:%s" $values.image.repository ($values.image.tag | default (first .).Chart.AppVersion)) }}
{{- $registry := ($values.global).imageRegistry | default $values.image.registry }}
{{- if and $registry (not (regexMatch "^([^/]*[.:][^/]*|localhost)/" $image)) }}{{ trimSuffix "/" $registry }}/{{ end }}{{ $image }}
{{- end }}

{{- define "zkfast.adminSecret" -}}
{{ .Values.admin.secretName | default (printf "%s-admin" (include "zkfast.name" .)) }}
{{- end }}

{{- define "zkfast.tlsPort" -}}
{{ .Values.tls.port | default 2281 }}
{{- end }}

{{- define "zkfast.serviceAccount" -}}
{{- with .Values.serviceAccount }}{{ if .name }}{{ .name }}{{ else if .create }}{{ include "zkfast.name" $ }}{{ end }}{{ end }}
{{- end }}

{{/* Kubernetes restores a removed serviceAccountName from the deprecated serviceAccount, even if Helm has deleted that account. */}}
{{- define "zkfast.podAccount" -}}
{{- with include "zkfast.serviceAccount" . | default (ternary "" "default" (empty (.Values.bitnami).enabled)) -}}
serviceAccountName: {{ quote . }}
serviceAccount: {{ quote . }}
{{- end }}
{{- end }}

{{/* YAML from a list of two maps: defaults, and the keys that replace them. A null removes a key. "enabled" is no field of Kubernetes. */}}
{{- define "zkfast.override" -}}
{{- $result := first . }}
{{- range $key, $value := last . }}
  {{- if kindIs "invalid" $value }}{{ $_ := unset $result $key }}{{ else }}{{ $_ := set $result $key $value }}{{ end }}
{{- end }}
{{- omit $result "enabled" | toYaml }}
{{- end }}

{{/* The settings that all pods share. */}}
{{- define "zkfast.pod" -}}
{{- $security := fromYaml "{runAsNonRoot: true, fsGroupChangePolicy: OnRootMismatch, seccompProfile: {type: RuntimeDefault}}" }}
{{- if ne (toString .Values.fixedUser) "false" }}
  {{- $id := ternary 1000 1001 (empty (.Values.bitnami).enabled) }}
  {{- $security = merge $security (dict "runAsUser" $id "runAsGroup" $id "fsGroup" $id) }}
{{- end -}}
enableServiceLinks: false
securityContext:
  {{- include "zkfast.override" (list $security .Values.podSecurityContext) | nindent 2 }}
{{- with concat (.Values.image.pullSecrets | default list) ((.Values.global).imagePullSecrets | default list) }}
{{- $secrets := list }}
{{- range . }}{{ $secrets = append $secrets (kindIs "string" . | ternary (dict "name" .) .) }}{{ end }}
imagePullSecrets: {{ uniq $secrets | toJson }}
{{- end }}
{{- range $key, $value := pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* The settings that all containers share. */}}
{{- define "zkfast.container" -}}
{{- $security := fromYaml "{allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}" -}}
securityContext:
  {{- include "zkfast.override" (list $security .Values.containerSecurityContext) | nindent 2 }}
{{- with .Values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
{{- end }}

{{/* A probe, from a list: the context, the probe's name, and its defaults as YAML. */}}
{{- define "zkfast.probe" -}}
{{- $given := get (first .).Values (index . 1) | default dict }}
{{- $probe := fromYaml (last .) }}
{{- if pick $given "exec" "tcpSocket" "grpc" }}{{ $_ := unset $probe "httpGet" }}{{ end }}
{{- if dig "enabled" true $given }}
{{- index . 1 }}:
  {{- include "zkfast.override" (list $probe $given) | nindent 2 }}
{{- end }}
{{- end }}

{{/* The JAAS file's variable, mount and volume. The tools read this variable too, and log in with the section Client. */}}
{{- define "zkfast.saslVariable" -}}
{{ if (.Values.sasl).secretName }}- {name: JDK_JAVA_OPTIONS, value: -Djava.security.auth.login.config=/sasl/jaas.conf}{{ end }}
{{- end }}
{{- define "zkfast.saslMount" -}}
{{ if (.Values.sasl).secretName }}- {name: sasl, mountPath: /sasl, readOnly: true}{{ end }}
{{- end }}
{{- define "zkfast.saslVolume" -}}
{{ with (.Values.sasl).secretName }}- {name: sasl, secret: {secretName: {{ quote . }}, defaultMode: 0440}}{{ end }}
{{- end }}

{{/* The specification of a volume claim, from a list: the context, a size with a className, and the existing claim if any. */}}
{{- define "zkfast.claim" -}}
{{- $wanted := index . 1 }}
{{- $class := ((first .).Values.global).storageClass | default ((first .).Values.global).defaultStorageClass | default "" }}
{{- /* Kubernetes refuses to change the class, so the global one applies only to new claims. */}}
{{- if and $class (last .) }}{{ $class = dig "spec" "storageClassName" nil (last .) }}{{ if eq (toString $class) "" }}{{ $class = "-" }}{{ end }}{{ end }}
{{- if not (kindIs "string" $wanted.className) }}{{ $class = "" }}{{ end -}}
accessModes: [ReadWriteOnce]
{{- with $wanted.className | default $class }}
storageClassName: {{ trimPrefix "-" . | quote }}
{{- end }}
resources:
  requests: {storage: {{ required "A volume needs a size." $wanted.size }}}
{{- end }}

{{/* The servers' claim templates. */}}
{{- define "zkfast.claims" -}}
{{- $existing := dict }}
{{- range ((lookup "apps/v1" "StatefulSet" .Release.Namespace (include "zkfast.name" .)).spec).volumeClaimTemplates }}
  {{- $_ := set $existing .metadata.name . }}
{{- end -}}
- metadata:
    name: data
  spec:
    {{- include "zkfast.claim" (list . .Values.storage $existing.data) | nindent 4 }}
{{- if (.Values.logStorage).enabled }}
- metadata:
    name: data-log
  spec:
    {{- include "zkfast.claim" (list . .Values.logStorage (get $existing "data-log")) | nindent 4 }}
{{- end }}
{{- end }}
