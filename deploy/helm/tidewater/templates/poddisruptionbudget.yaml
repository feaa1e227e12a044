# A partition with three replicas keeps its majority if one broker is away. A broker is ready when it has caught up.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "tidewater.name" . }}
  labels: {{- include "tidewater.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "tidewater.selector" . | nindent 6 }}
