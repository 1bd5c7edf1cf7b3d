{{- define "trellis.backupContainer" -}}
image: {{ include "trellis.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{- toYaml .Values.securityContext | nindent 2 }}
resources: {{- toYaml .Values.backup.resources | nindent 2 }}
terminationMessagePolicy: FallbackToLogsOnError
env:
  - { name: AWS_CONFIG_FILE, value: /run/trellis/config }
  - { name: AWS_SHARED_CREDENTIALS_FILE, value: /dev/null }
volumeMounts:
  - { name: profiles, mountPath: /run/trellis, readOnly: true }
  - { name: scratch, mountPath: /tmp }
{{- end }}
{{- if .Values.backup.enabled }}
{{- $name := include "trellis.fullname" . }}
{{- if not (include "trellis.listens" (list . "TRELLIS_ADMIN_LISTEN")) }}
{{- fail "the backup records its runs through the admin port; remove TRELLIS_ADMIN_LISTEN=off, or disable the backup" }}
{{- end }}
{{- /* The name differs from that of the nodes, so that no Service or disruption budget selects these pods. */}}
{{- $labels := dict "app.kubernetes.io/name" (printf "%s-backup" (include "trellis.name" . | trunc 56)) }}
apiVersion: batch/v1
kind: CronJob
metadata:
  # The name of a CronJob is limited to 52 characters.
  name: {{ $name | trunc 45 | trimSuffix "-" }}-backup
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "trellis.labels" . | nindent 4 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  {{- with .Values.backup.timeZone }}
  timeZone: {{ quote . }}
  {{- end }}
  suspend: {{ .Values.backup.suspend }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # The command retries its requests, and another run continues where this one stopped.
      backoffLimit: 1
      template:
        metadata:
          labels: {{- merge $labels (include "trellis.labels" . | fromYaml) | toYaml | nindent 12 }}
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext: {{- toYaml .Values.podSecurityContext | nindent 12 }}
          {{- with .Values.image.pullSecrets }}
          imagePullSecrets: {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with .Values.nodeSelector }}
          nodeSelector: {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with .Values.tolerations }}
          tolerations: {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- $repository := .Values.backup.repository | default "" | replace "$" "$$" }}
          {{- $prunes := and $repository .Values.backup.pruneArgs }}
          {{- if $prunes }}
          # Pruning starts only after a complete snapshot.
          containers:
            - name: prune
              {{- include "trellis.backupContainer" . | nindent 14 }}
              command: {{ concat (list "trellis" "backup" "prune" $repository "--key-file=/run/trellis/key") .Values.backup.pruneArgs | toJson }}
          {{- end }}
          {{ if $prunes }}initContainers{{ else }}containers{{ end }}:
            - name: backup
              {{- include "trellis.backupContainer" . | nindent 14 }}
              command:
                - trellis
                {{- if $repository }}
                - backup
                - create
                - cluster
                - {{ quote $repository }}
                - --key-file=/run/trellis/key
                - --record=snapshots
                {{- else }}
                - mirror
                - cluster
                - offsite
                - --backup
                - --record=offsite
                {{- end }}
                - {{ .Values.backup.adminUrl | default (printf "http://%s:3904" (include "trellis.peerDomain" .)) | printf "--admin-url=%s" | quote }}
                {{- range .Values.backup.extraArgs }}
                - {{ replace "$" "$$" . | quote }}
                {{- end }}
          volumes:
            - name: profiles
              secret:
                secretName: {{ required "backup.existingSecret must name a Secret with the profiles" .Values.backup.existingSecret | quote }}
            # Large listings are sorted here.
            - { name: scratch, emptyDir: {} }
{{- end }}
