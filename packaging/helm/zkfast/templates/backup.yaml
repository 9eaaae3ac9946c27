{{- if .Values.backup.enabled }}
{{- $name := include "zkfast.name" . -}}
# Scheduled, verified backups. The jobs fail until you have followed docs/kubernetes.md, "Create an administrator".
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-backups
  labels: {{ include "zkfast.labels" (list . "backup" .Values.backup.storage.labels) }}
  {{- $keep := dict "helm.sh/resource-policy" "keep" }}
  {{- include "zkfast.annotations" (list . $keep .Values.backup.storage.annotations) | nindent 2 }}
spec:
  {{- $existing := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (print $name "-backups") }}
  {{- include "zkfast.claim" (list . .Values.backup.storage $existing) | nindent 2 }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  labels: {{ include "zkfast.labels" (list . "backup") }}
  {{- include "zkfast.annotations" (list .) | nindent 2 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      # A job that hangs would block all later ones.
      activeDeadlineSeconds: 3000
      template:
        metadata:
          # Not the members' label, by which the services and the disruption budget select pods.
          labels: {{ include "zkfast.labels" (list . "backup") }}
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          {{- include "zkfast.podAccount" . | nindent 10 }}
          {{- include "zkfast.pod" . | nindent 10 }}
          containers:
            - name: backup
              image: {{ include "zkfast.image" (list . "") }}
              workingDir: /backups
              # Old backups are deleted only after the new one is verified. `backup` refuses to replace `latest` if the
              # ensemble has lost its data. `verify` exits with 3 if the tree is too large to compare its digests.
              command:
                - sh
                - -ec
                - |
                  zkfast backup latest --force --server "$MEMBERS"
                  zkfast verify latest || test $? = 3
                  cp latest copying
                  sync copying
                  mv copying "zkfast-`date -u +%Y%m%dT%H%M%SZ`.backup"
                  ls zkfast-*.backup | head -n "-$KEEP" | xargs -r rm
              envFrom:
                - secretRef: {name: {{ include "zkfast.adminSecret" . }}}
              env:
                - name: MEMBERS
                  value: {{ range until (int .Values.replicas) }}{{ if . }},{{ end }}http://{{ $name }}-{{ . }}.{{ include "zkfast.members" $ }}:8080{{ end }}
                - {name: KEEP, value: "{{ int .Values.backup.keep }}"}
                {{- include "zkfast.saslVariable" . | nindent 16 }}
              resources:
                {{- toYaml .Values.backup.resources | nindent 16 }}
              {{- include "zkfast.container" . | nindent 14 }}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                - {name: tmp, mountPath: /tmp}
                {{- include "zkfast.saslMount" . | nindent 16 }}
          volumes:
            - {name: tmp, emptyDir: {}}
            {{- include "zkfast.saslVolume" . | nindent 12 }}
            - name: backups
              persistentVolumeClaim: {claimName: {{ $name }}-backups}
{{- end }}
