{{/*
The upgrade from Bitnami's chart. Each live object of the release is compared with the one that would replace
it. Any difference stops the upgrade, unless files/takeover.yaml or the value bitnami.accept lists it.
A template can only return text, so these return their results in the maps that they are given.
*/}}

{{- define "zkfast.takeover" -}}
{{- $name := include "zkfast.name" . }}
{{- $members := include "zkfast.members" . }}
{{- $setId := print "StatefulSet/" $name }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if not $set }}
  {{- $hasCluster := lookup "v1" "Service" .Release.Namespace "" }}
  {{- $hasMembers := lookup "v1" "Service" .Release.Namespace $members }}
  {{- if contains "\"tcp-follower\"" (toJson $hasMembers) }}
    {{- fail (cat "Bitnami's" $setId "was deleted, so its settings cannot be compared."
      "To create it again, upgrade the release once more with Bitnami's chart.") }}
  {{- end }}
  {{- if and .Release.IsUpgrade $hasCluster (not $hasMembers) (not (has $setId .Values.bitnami.accept)) }}
    {{- fail (cat "This namespace has no" $setId "to take over. If the release has a namespaceOverride,"
      "replace only the image: see docs/bitnami.md."
      "To start an empty ensemble, add" $setId "to bitnami.accept.") }}
  {{- end }}
{{- else if ne (first $set.spec.template.spec.containers).name "zkfast" }}
  {{- $rules := .Files.Get "files/takeover.yaml" | fromYaml }}
  {{- with regexFind (join "|" $rules.closesAdminServer) (toJson (list .Values.env .Values.config)) }}
    {{- fail (cat "This chart's probes need the AdminServer on port 8080 of the pod's address. Remove"
      (regexFind "[\\w.]+" .) "from env or config, and accept that change. Or replace only the image.") }}
  {{- end }}
  {{- $sides := dict "live" (dict) "new" (dict) }}
  {{- include "zkfast.takeover.collect" (set (omit . "sides") "sides" $sides) }}
  {{- range $objects := $sides }}
    {{- include "zkfast.comparable" (dict "objects" $objects "set" (get $objects $setId) "rules" $rules) }}
  {{- end }}
  {{- $found := dict }}
  {{- range keys $sides.live $sides.new | uniq }}
    {{- if not (hasKey $sides.new .) }}
      {{- $_ := set $found . "deleted" }}
    {{- else if not (hasKey $sides.live .) }}
      {{- $_ := set $found . "created" }}
    {{- else }}
      {{- list $found (print . " ") (get $sides.live .) (get $sides.new .)
        | include "zkfast.takeover.compare" }}
    {{- end }}
  {{- end }}
  {{- with include "zkfast.takeover.report" (list $found $rules .Values.bitnami.accept) }}
    {{- fail (print "Nothing was changed, because the takeover would make these changes (live -> new):\n" .
      "\n\nSet the values that keep them. To allow a change, add its name (the line with the dash) to"
      "\nbitnami.accept. Or keep Bitnami's chart, and replace only the image. See docs/bitnami.md.") }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Fills .sides.live and .sides.new of the context with objects, by KIND/NAME. */}}
{{- define "zkfast.takeover.collect" -}}
{{- range list "zkfast" "network-policy" "service-account" "service-monitor" "backup" "update" }}
  {{- range include (printf "%s/%s.yaml" $.Template.BasePath .) $ | splitList "\n---\n" }}
    {{- with fromYaml . }}
      {{- $id := print .kind "/" .metadata.name }}
      {{- $_ := set $.sides.new $id . }}
      {{- with lookup .apiVersion .kind $.Release.Namespace .metadata.name }}
        {{- if not (dig "annotations" "helm.sh/hook" "" .metadata) }}
          {{- $_ := set $.sides.live $id . }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- /* In a subchart, the release also has the parent's objects, which stay. */}}
{{- $chart := contains "/charts/" .Template.BasePath | ternary "zookeeper-" "" }}
{{- range $type, $isListed := .Values.bitnami.kinds }}
  {{- if and $isListed ($.Capabilities.APIVersions.Has $type) }}
    {{- $version := dir $type }}
    {{- $kind := base $type }}
    {{- range (lookup $version $kind $.Release.Namespace "").items }}
      {{- $isOwned := eq (dig "annotations" "meta.helm.sh/release-name" "" .metadata) $.Release.Name }}
      {{- $isKept := eq (dig "annotations" "helm.sh/resource-policy" "" .metadata) "keep" }}
      {{- if and $isOwned (not $isKept) (hasPrefix $chart (dig "labels" "helm.sh/chart" "" .metadata)) }}
        {{- $_ := set $.sides.live (print $kind "/" .metadata.name) . }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/*
Records "LIVE -> NEW" under the path of each differing field, from a list: the result, a path and two values.
Lists are compared by their items' names, or as a whole if the items have none.
*/}}
{{- define "zkfast.takeover.compare" -}}
{{- $found := first . }}
{{- $path := index . 1 }}
{{- $texts := list }}
{{- $parts := list }}
{{- $isWhole := false }}
{{- range $value := slice . 2 }}
  {{- $text := toJson $value }}
  {{- $children := dict }}
  {{- if has $text (list "null" "[]" "{}") }}
    {{- $text = "(none)" }}
    {{- /* An item that only one side has is one difference. */}}
    {{- $isWhole = or $isWhole (hasSuffix "]" $path) }}
  {{- else if kindIs "map" $value }}
    {{- range $key, $child := $value }}{{ $_ := set $children (print "." $key) $child }}{{ end }}
  {{- else if kindIs "slice" $value }}
    {{- range $item := $value }}
      {{- if kindIs "map" . }}
        {{- with coalesce .mountPath .port .name (.metadata).name .containerPort }}
          {{- $_ := set $children (printf "[%v]" .) $item }}
        {{- end }}
      {{- end }}
    {{- end }}
    {{- $isWhole = or $isWhole (ne (len $children) (len $value)) }}
  {{- else }}
    {{- $text = trimAll "\"" $text | default $text }}
    {{- $isWhole = true }}
  {{- end }}
  {{- $texts = append $texts $text }}
  {{- $parts = append $parts $children }}
{{- end }}
{{- if not $isWhole }}
  {{- range keys (first $parts) (last $parts) | uniq }}
    {{- list $found (print $path . | replace " ." " ") (index $parts 0 .) (index $parts 1 .)
      | include "zkfast.takeover.compare" }}
  {{- end }}
{{- else if ne (first $texts) (last $texts) }}
  {{- $_ := set $found $path (join " -> " $texts) }}
{{- end }}
{{- end }}

{{/* Prints the changes that stop the upgrade, from a list: all of them, the rules and bitnami.accept. */}}
{{- define "zkfast.takeover.report" -}}
{{- $rules := index . 1 }}
{{- $accepted := last . }}
{{- range $path, $change := first . }}
  {{- $line := print $path ": " $change }}
  {{- $isAllowed := regexMatch (join "|" $rules.mayDiffer) $line }}
  {{- range $accepted }}
    {{- $isAllowed = or $isAllowed (regexMatch (printf "^%s($|[ .[])" (regexQuoteMeta .)) $path) }}
  {{- end }}
  {{- $mustMatch := regexMatch (join "|" $rules.mustMatch) $path }}
  {{- if or $mustMatch (not $isAllowed) }}
    {{- if regexMatch $rules.confidential $line }}{{ $change = "differs (not shown)" }}{{ end }}
    {{- $hint := "" }}
    {{- range $rules.hints }}
      {{- if and (not $hint) (regexMatch (first .) $line) }}
        {{- $hint = regexReplaceAll (first .) (regexFind (first .) $line) (last .) }}
      {{- end }}
    {{- end }}
    {{- printf "\n- %s\n    %s\n    %s" $path $change ($hint | default "This chart has no value for it.") }}
    {{- if $mustMatch }} This change cannot be accepted.{{ end }}
  {{- end }}
{{- end }}
{{- end }}
