{{/* The name of all objects. A StatefulSet's name may have 52 characters. */}}
{{- define "tidewater.name" -}}
{{- $name := ternary .Release.Name (printf "%s-tidewater" .Release.Name) (contains "tidewater" .Release.Name) -}}
{{- if gt (len $name) 52 }}{{ fail "the name of the release is too long: use at most 42 characters" }}{{ end -}}
{{- $name -}}
{{- end -}}

{{- define "tidewater.selector" -}}
app.kubernetes.io/name: tidewater
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "tidewater.labels" -}}
{{ include "tidewater.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{/* The host name at which clients begin. */}}
{{- define "tidewater.host" -}}
{{ include "tidewater.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* The domain of the pods' host names. */}}
{{- define "tidewater.domain" -}}
{{ include "tidewater.name" . }}-brokers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "tidewater.secret" -}}
{{ .Values.auth.existingSecret | default (printf "%s-admin" (include "tidewater.name" .)) }}
{{- end -}}

{{- define "tidewater.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (printf "%s-tls" (include "tidewater.name" .)) }}
{{- end -}}

{{/* The settings that all brokers share. The StatefulSet sets the others as variables. */}}
{{- define "tidewater.settings" -}}
{{- $name := include "tidewater.name" . -}}
{{- $domain := include "tidewater.domain" . -}}
data-dir: /var/lib/tidewater/data
kafka-addr: ":9092"
admin-addr: ":9644"
registry-addr: ":8081"
catalog-addr: ":8181"
{{- if .Values.proxy.enabled }}
proxy-addr: ":8082"
{{- end }}
rpc-addr: ":33145"
# The first three brokers found the cluster. Later ones join it.
seeds:
{{- range until 3 }}
  - {{ $name }}-{{ . }}.{{ $domain }}:33145
{{- end }}
bucket: {{ .Values.bucket | quote }}
admin-token-file: /etc/tidewater/admin/admin-token
{{- if .Values.tls.enabled }}
{{- range list "kafka" "admin" "rpc" }}
{{ . }}-cert: /etc/tidewater/tls/tls.crt
{{ . }}-key: /etc/tidewater/tls/tls.key
{{- end }}
rpc-ca: /etc/tidewater/tls/ca.crt
rpc-names: ["*.{{ $domain }}"]
kafka-security: {{ ternary "SASL_SSL" "SSL" .Values.auth.enabled }}
{{- end }}
{{- if .Values.auth.enabled }}
sasl-users-file: /etc/tidewater/admin/users
authorization: true
{{- end }}
{{- if .Values.auth.metadataKeySecret }}
metadata-key-file: /etc/tidewater/keys/metadata-keys
{{- end }}
{{- range $setting, $_ := .Values.keyFiles }}
{{ $setting }}: /etc/tidewater/files/{{ $setting }}
{{- end }}
{{- end -}}

{{/* The files of the ConfigMap. It takes the chart's data as top, and the further settings. */}}
{{- define "tidewater.files" -}}
{{- $scheme := ternary "https" "http" .top.Values.tls.enabled -}}
tidewater.yaml: |
  {{- include "tidewater.settings" .top | nindent 2 }}
  {{- toYaml .settings | nindent 2 }}
# For the hooks, and for commands in `kubectl exec`.
profiles.yaml: |
  profiles:
    pod:
      brokers: localhost:9092
      admin: {{ $scheme }}://localhost:9644
      registry: {{ $scheme }}://localhost:8081
      catalog: {{ $scheme }}://localhost:8181
      token-file: /etc/tidewater/admin/admin-token
      {{- if .top.Values.tls.enabled }}
      tls-ca: /etc/tidewater/tls/ca.crt
      admin-ca: /etc/tidewater/tls/ca.crt
      {{- end }}
      {{- if .top.Values.auth.enabled }}
      user: admin
      password-file: /etc/tidewater/admin/admin-password
      {{- end }}
{{- end -}}

{{/* The values that all brokers must have in common to reach each other, by their keys. */}}
{{- define "tidewater.access" -}}
{{- $issued := and .Values.tls.enabled (not .Values.tls.existingSecret) -}}
{{- toJson (dict "clusterDomain" .Values.clusterDomain "tls.enabled" (toString .Values.tls.enabled) "auth.enabled" (toString .Values.auth.enabled)
  "tls.existingSecret" (include "tidewater.tlsSecret" .) "auth.existingSecret" (include "tidewater.secret" .)
  "tls.issuerRef" (toJson (ternary (.Values.tls.issuerRef | default dict) dict $issued))) -}}
{{- end -}}

{{/* A value as text. Helm reads all numbers as floats, and would print 20261226 as 2.0261226e+07. */}}
{{- define "tidewater.text" -}}
{{- if and (kindIs "float64" .) (eq (float64 (int64 .)) .) }}{{ int64 . }}{{ else }}{{ . }}{{ end -}}
{{- end -}}

{{- define "tidewater.image" -}}
{{- $tag := .Values.image.tag | default .Chart.AppVersion -}}
{{- if and (kindIs "float64" $tag) (ne (float64 (int64 $tag)) $tag) -}}
{{- fail "image.tag: write it in quotes, because YAML reads 1.10 as the number 1.1" -}}
{{- end -}}
{{ required "image.repository: set it to your copy of the image; there is no public one yet" .Values.image.repository }}:{{ include "tidewater.text" $tag }}
{{- end -}}
