apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "tidewater.name" . }}
  labels: {{- include "tidewater.labels" . | nindent 4 }}
  annotations: {{- toYaml .Values.serviceAccount.annotations | nindent 4 }}
# Brokers do not use the Kubernetes API. Workload identity mounts a token of its own.
automountServiceAccountToken: false
