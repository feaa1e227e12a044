{{- if not .Values.auth.existingSecret }}
{{- /* An upgrade keeps the values that the Secret has. */}}
{{- $old := (lookup "v1" "Secret" .Release.Namespace (include "tidewater.secret" .)).data | default dict }}
{{- $password := get $old "admin-password" | b64dec | default (randAlphaNum 32) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "tidewater.secret" . }}
  labels: {{- include "tidewater.labels" . | nindent 4 }}
  # Like the volumes, the passwords outlive the release.
  annotations: {helm.sh/resource-policy: keep}
data:
  admin-token: {{ get $old "admin-token" | default (randAlphaNum 32 | b64enc) | quote }}
  admin-password: {{ $password | b64enc | quote }}
  users: {{ printf "admin:%s\n" $password | b64enc | quote }}
{{- end }}
