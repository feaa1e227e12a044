{{- if and .Values.tls.enabled (not .Values.tls.existingSecret) }}
{{- $name := include "tidewater.name" . }}
{{- if not .Values.tls.issuerRef }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-self-signed
  labels: {{- include "tidewater.labels" . | nindent 4 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-ca
  labels: {{- include "tidewater.labels" . | nindent 4 }}
spec:
  isCA: true
  commonName: {{ $name }}-ca
  secretName: {{ $name }}-ca
  duration: 87600h
  # With a new key, brokers would not trust each other until all have the new certificate.
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef: {name: {{ $name }}-self-signed, kind: Issuer}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-ca
  labels: {{- include "tidewater.labels" . | nindent 4 }}
spec:
  ca:
    secretName: {{ $name }}-ca
---
{{- end }}
# Brokers read a renewed certificate without a restart.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}
  labels: {{- include "tidewater.labels" . | nindent 4 }}
spec:
  secretName: {{ $name }}-tls
  duration: 2160h
  # Brokers report a problem 30 days before the end, so renew earlier.
  renewBefore: 1080h
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  usages: [digital signature, server auth, client auth]
  dnsNames:
    - "*.{{ include "tidewater.domain" . }}"
    - {{ include "tidewater.host" . }}
    - {{ $name }}
    - localhost
    {{- with .Values.external.domain }}
    - "*.{{ . }}"
    {{- end }}
  issuerRef: {{- .Values.tls.issuerRef | default (dict "name" (printf "%s-ca" $name) "kind" "Issuer") | toYaml | nindent 4 }}
{{- end }}
