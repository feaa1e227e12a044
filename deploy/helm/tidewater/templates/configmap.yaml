{{- /* The templates paste these values into YAML as they are. */ -}}
{{- $pasted := dict "clusterDomain" .Values.clusterDomain "image.pullPolicy" .Values.image.pullPolicy "storage.size" .Values.storage.size
  "tls.existingSecret" .Values.tls.existingSecret "auth.existingSecret" .Values.auth.existingSecret "external.domain" .Values.external.domain
  "auth.metadataKeySecret" .Values.auth.metadataKeySecret "zones.whenUnsatisfiable" .Values.zones.whenUnsatisfiable -}}
{{- range $key, $value := $pasted -}}
{{- if not (regexMatch "^[-+.A-Za-z0-9]*$" (toString (default "" $value))) -}}
{{- fail (printf "%s: want only letters, digits, dots and hyphens" $key) -}}
{{- end -}}
{{- end -}}
{{- /* The certificate has this domain, so it could name the brokers of another namespace. */ -}}
{{- if regexMatch "(^|[.])svc([.]|$)" (lower (toString (default "" .Values.external.domain))) -}}
{{- fail "external.domain: want a domain outside Kubernetes, without the label svc" -}}
{{- end -}}
{{- range $setting, $file := .Values.keyFiles -}}
{{- if or (not (regexMatch "^[a-z-]+-(file|keytab|ca)$" $setting)) (not (kindIs "map" $file)) -}}
{{- fail (printf "keyFiles.%s: want a setting that names a file, with its Secret, as in policy-key-file: {secret: NAME}" $setting) -}}
{{- end -}}
{{- if has $setting (list "admin-token-file" "sasl-users-file" "metadata-key-file" "rpc-ca") -}}
{{- fail (printf "keyFiles.%s: the chart sets this key: use the values auth and tls" $setting) -}}
{{- end -}}
{{- end -}}
{{- $own := include "tidewater.settings" . | fromYaml -}}
{{- $settings := deepCopy .Values.settings -}}
{{- range $key, $_ := $settings -}}
{{- if or (hasKey $own $key) (has $key (list "node-id" "rack" "kafka-advertised" "rpc-advertised")) -}}
{{- fail (printf "settings.%s: the chart sets this key: remove it, and see values.yaml for the value that controls it" $key) -}}
{{- end -}}
{{- end -}}
{{- if and .Values.external.domain (hasKey $settings "kafka-listeners") -}}
{{- fail "settings.kafka-listeners: external.domain sets this key: remove one of them" -}}
{{- end -}}
{{- /* A secret is the value of a key with such a name, at any depth, or a password or signature in a URL. */ -}}
{{- $secret := `(?i)(secret|secret[-._]key|password|token|jaas\.config)"? *[:=]|://[^/"@]*:[^"@?]*@|(\?|u0026)sig=` -}}
{{- range $key, $value := merge (dict "bucket" .Values.bucket) $settings -}}
{{- if regexMatch $secret (toJson (dict $key $value)) -}}
{{- fail (printf "setting %s: a ConfigMap must not have secrets: use workload identity, or a Secret in keyFiles, env or envFrom" $key) -}}
{{- end -}}
{{- end -}}
{{- /* The broker also accepts a list as one text with commas. */ -}}
{{- range $key := list "http-hosts" "super-users" -}}
{{- if kindIs "string" (index $settings $key) -}}
{{- $_ := set $settings $key (compact (regexSplit " *, *" (index $settings $key) -1)) -}}
{{- end -}}
{{- end -}}
{{- $hosts := list (include "tidewater.host" .) (include "tidewater.name" .) -}}
{{- $_ := set $settings "http-hosts" (concat $hosts (get $settings "http-hosts" | default list)) -}}
{{- if .Values.auth.enabled -}}
{{- $_ := set $settings "super-users" (prepend (get $settings "super-users" | default list) "User:admin") -}}
{{- end -}}
{{- $files := include "tidewater.files" (dict "top" . "settings" $settings) -}}
apiVersion: v1
kind: ConfigMap
metadata:
  # New settings get a new name. So they restart the brokers, and a broker that restarts in an old pod reads its old settings.
  name: {{ include "tidewater.name" . }}-{{ sha256sum $files | trunc 10 }}
  labels: {{- include "tidewater.labels" . | nindent 4 }}
  # Helm would delete the old ConfigMap while pods need it.
  annotations: {helm.sh/resource-policy: keep}
data: {{- $files | nindent 2 }}
