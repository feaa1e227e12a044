{{- /*
Refuses the changes that the brokers cannot judge, because none runs, or because the new values do not reach them. It makes no
object. lookup finds nothing without Kubernetes, as in Argo CD, and in the operator, which has checks of its own.
*/}}
{{- $name := include "tidewater.name" . }}
{{- $reasons := list }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  {{- $new := include "tidewater.access" $ | fromJson }}
  {{- range $key, $old := dig "metadata" "annotations" "tidewater.dev/access" "{}" . | fromJson }}
    {{- if ne $old (get $new $key) }}
      {{- $reasons = append $reasons (printf "%s: the brokers run with %s, and new pods with %s may not reach them." $key $old (get $new $key)) }}
    {{- end }}
  {{- end }}
  {{- if $reasons }}
    {{- $reasons = append $reasons "Undo the change. To replace a certificate, change the content of its Secret." }}
    {{- $reasons = append $reasons "To change tls or auth with an outage, uninstall and install again: the volumes stay." }}
  {{- end }}
{{- else }}
  {{- range (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items }}
    {{- $id := trimPrefix (printf "data-%s-" $name) .metadata.name }}
    {{- if and (ne $id .metadata.name) (regexMatch "^[0-9]+$" $id) (ge (atoi $id) (int $.Values.brokers)) (not .metadata.deletionTimestamp) }}
      {{- $reasons = append $reasons (printf "brokers: the claim %s would get no broker, so partitions may lose their majority." .metadata.name) }}
    {{- end }}
  {{- end }}
  {{- if $reasons }}
    {{- $reasons = append $reasons "Install as many brokers as before. Delete a claim only if its broker was decommissioned." }}
  {{- end }}
{{- end }}
{{- /* The override names these reasons. So it can stay in the values, and accepts no other change. */}}
{{- $word := print "unsafe-" (toJson $reasons | sha256sum | trunc 8) }}
{{- if and $reasons (ne (toString .Values.override) $word) }}
  {{- fail (printf "the change is not safe:\n  %s\nNothing was changed. If this is a repair, add --set override=%s" (join "\n  " $reasons) $word) }}
{{- end }}
