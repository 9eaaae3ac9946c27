{{- if .Values.networkPolicy.enabled }}
{{- $name := include "zkfast.name" . -}}
# Limits who can connect to the members. It has no effect unless the cluster's network plugin enforces policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/name: {{ $name }}}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}}
  policyTypes: [Ingress]
  # Probes come from the pod's own node, which is always admitted.
  ingress:
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: {{ $name }}}
      ports: [{port: 2181}, {port: 2888}, {port: 3888}, {port: 8080}]
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: {{ $name }}-backup}
      ports: [{port: 2181}, {port: 8080}]
    # Clients: all pods of this namespace, and of namespaces with this label.
    - from:
        - podSelector: {}
        - namespaceSelector:
            matchLabels: {zkfast-client: "true"}
      ports:
        {{- if .Values.tls.plainClients }}
        - {port: 2181}
        {{- end }}
        {{- if .Values.tls.secretName }}
        - {port: 2281}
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
