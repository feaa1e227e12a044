{{- if .Values.networkPolicy.enabled }}
# Only brokers reach the port between brokers. Outgoing connections have no limit, because a bucket has no fixed addresses.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "tidewater.name" . }}
  labels: {{- include "tidewater.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "tidewater.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 33145}]
      from:
        - podSelector:
            matchLabels: {{- include "tidewater.selector" . | nindent 14 }}
    - ports: [{port: 9092}, {port: 9644}, {port: 8081}, {port: 8082}, {port: 8181}]
      {{- with .Values.networkPolicy.clients }}
      from:
        # The brokers, the checks before an upgrade, and the operator.
        - podSelector: {matchLabels: {app.kubernetes.io/instance: {{ $.Release.Name | quote }}}}
        - podSelector: {matchLabels: {app.kubernetes.io/name: tidewater-operator}}
        {{- range . }}
        - {{ toJson . }}
        {{- end }}
      {{- end }}
    {{- if .Values.external.domain }}
    # A load balancer can hide the client's address, so external.sourceRanges limits this port.
    - ports: [{port: 9094}]
    {{- end }}
{{- end }}
