{{- if .Values.update.enabled }}
{{- $name := include "zkfast.name" . -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-update
  labels: {{ include "zkfast.labels" (list . "update") }}
  {{- include "zkfast.annotations" (list .) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-update
  labels: {{ include "zkfast.labels" (list . "update") }}
  {{- include "zkfast.annotations" (list .) | nindent 2 }}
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
  labels: {{ include "zkfast.labels" (list . "update") }}
  {{- include "zkfast.annotations" (list .) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-update}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-update, namespace: {{ quote .Release.Namespace }}}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-update
  labels: {{ include "zkfast.labels" (list . "update") }}
  annotations:
    # An installation waits for its pods too, and replaces those that it has adopted.
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    # Argo CD would run Helm's hook only once all pods are ready, so it could never replace a broken pod.
    argocd.argoproj.io/hook: Sync
    argocd.argoproj.io/hook-delete-policy: BeforeHookCreation,HookSucceeded
spec:
  # The script can be run again, for example after its own node was drained.
  backoffLimit: 2
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels: {{ include "zkfast.labels" (list . "update") }}
    spec:
      restartPolicy: Never
      serviceAccountName: {{ $name }}-update
      {{- include "zkfast.pod" . | nindent 6 }}
      containers:
        - name: update
          # If the servers' new image cannot be pulled, this job does not start, and no server is stopped.
          image: {{ include "zkfast.image" (list . .Values.update.image) }}
          command:
            - sh
            - -c
            - |
              {{- .Files.Get "files/update.sh" | trim | nindent 14 }}
          env:
            - {name: STATEFULSET, value: {{ $name }}}
            - {name: SELECTOR, value: {{ include "zkfast.selector" . | replace ":" "=" | replace "\"" "" | nospace | quote }}}
            - {name: TIMEOUT, value: "{{ int .Values.update.podTimeoutSeconds }}"}
            - {name: ZKFAST_SERVICE_ACCOUNT_DIR, value: /var/run/secrets/kubernetes.io/serviceaccount}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {cpu: 500m, memory: 64Mi}
          {{- include "zkfast.container" . | nindent 10 }}
{{- end }}
