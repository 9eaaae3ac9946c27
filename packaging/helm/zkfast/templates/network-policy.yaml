{{- if .Values.networkPolicy.enabled }}
{{- $name := include "zkfast.name" . -}}
# Limits who can connect to the members. It has no effect unless the cluster's network plugin enforces policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels: {{ include "zkfast.labels" (list . "") }}
spec:
  podSelector:
    matchLabels: { {{- include "zkfast.selector" . -}} }
  policyTypes: [Ingress]
  # Probes come from the pod's own node, which is always admitted.
  ingress:
    - from:
        - podSelector:
            matchLabels: { {{- include "zkfast.selector" . -}} }
      ports: [{port: 2181}, {port: 2888}, {port: 3888}, {port: 8080}]
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: {{ $name }}-backup}
      ports: [{port: 2181}, {port: 8080}]
    {{- if .Values.networkPolicy.allowExternal }}
    - ports:
    {{- else }}
    # Clients: all pods of this namespace, and of namespaces with this label.
    - from:
        - podSelector: {}
        - namespaceSelector:
            matchLabels: {zkfast-client: "true"}
      ports:
    {{- end }}
        {{- if .Values.tls.plainClients }}
        - {port: 2181}
        {{- end }}
        {{- if .Values.tls.secretName }}
        - {port: {{ include "zkfast.tlsPort" . }}}
        {{- end }}
    # Prometheus.
    - from:
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: {{ quote .Values.networkPolicy.monitoringNamespace }}}
      ports: [{port: 7000}]
    {{- if .Values.admin.enabled }}
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: {{ $name }}-update}
      ports: [{port: 2181}]
    {{- end }}
{{- end }}
