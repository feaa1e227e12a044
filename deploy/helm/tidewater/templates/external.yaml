{{- if .Values.external.domain }}
{{- if not .Values.auth.enabled }}
{{- fail "external.domain needs auth.enabled: without logins, everyone who reaches the address could read and change all data" }}
{{- end }}
{{- if not (has .Values.external.type (list "LoadBalancer" "ClusterIP")) }}
{{- fail "external.type: want LoadBalancer or ClusterIP" }}
{{- end }}
{{- range until (int .Values.brokers) }}
{{- $pod := printf "%s-%d" (include "tidewater.name" $) . }}
{{- $record := dict "external-dns.alpha.kubernetes.io/hostname" (printf "%s.%s" $pod $.Values.external.domain) }}
---
# Kafka clients connect to each broker by itself. A broker may lead partitions before it is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}-ext
  labels: {{- include "tidewater.labels" $ | nindent 4 }}
  annotations: {{- merge $record $.Values.external.annotations | toYaml | nindent 4 }}
spec:
  type: {{ $.Values.external.type }}
  {{- if eq $.Values.external.type "LoadBalancer" }}
  # Keeps the client's address, for ACLs and the limit on failed logins.
  externalTrafficPolicy: Local
  loadBalancerSourceRanges: {{- toYaml $.Values.external.sourceRanges | nindent 4 }}
  {{- end }}
  publishNotReadyAddresses: true
  selector:
    {{- include "tidewater.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - {name: kafka, port: {{ int $.Values.external.port }}, targetPort: external}
{{- end }}
{{- end }}
