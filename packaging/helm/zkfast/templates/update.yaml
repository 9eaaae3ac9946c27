{{- if .Values.update.enabled }}
{{- $name := include "zkfast.name" . -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-update
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-update
rules:
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get], resourceNames: [{{ $name }}]}
  - {apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [get], resourceNames: [{{ $name }}]}
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
    resourceNames:
      {{- range until (int .Values.replicas) }}
      - {{ $name }}-{{ . }}
      {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-update
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-update}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-update, namespace: {{ quote .Release.Namespace }}}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-update
  annotations:
    # An installation waits for its pods too, and replaces those that it has adopted.
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  # The script can be run again, for example after its own node was drained.
  backoffLimit: 2
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels: {app.kubernetes.io/name: {{ $name }}-update}
    spec:
      restartPolicy: Never
      serviceAccountName: {{ $name }}-update
      {{- include "zkfast.pod" . | nindent 6 }}
      containers:
        - name: update
          # If the servers' new image cannot be pulled, this job does not start, and no server is stopped.
          image: {{ .Values.update.image | default (include "zkfast.image" .) }}
          command:
            - sh
            - -c
            - |
              {{- .Files.Get "files/update.sh" | trim | nindent 14 }}
          {{- if .Values.admin.enabled }}
              {{- .Files.Get "files/client-ports.sh" | trim | nindent 14 }}
          envFrom:
            - secretRef: {name: {{ include "zkfast.adminSecret" . }}}
          {{- end }}
          env:
            - {name: ZKFAST_SERVER, value: "{{ $name }}-members:2181"}
            - {name: STATEFULSET, value: {{ $name }}}
            - {name: TIMEOUT, value: "{{ int .Values.update.podTimeoutSeconds }}"}
            - {name: ZKFAST_SERVICE_ACCOUNT_DIR, value: /var/run/secrets/kubernetes.io/serviceaccount}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {cpu: 500m, memory: 64Mi}
          {{- include "zkfast.container" . | nindent 10 }}
{{- end }}
