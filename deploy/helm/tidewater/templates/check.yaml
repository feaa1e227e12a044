{{- /*
Helm runs these Jobs before it changes anything, and stops if they fail. A rollback restarts brokers like an upgrade, so it has
the same check. Argo CD renders each sync as an install, and would run a pre-upgrade hook before the cluster exists.
*/}}
{{- $name := include "tidewater.name" . }}
{{- $scheme := ternary "https" "http" .Values.tls.enabled }}
{{- $seeds := list }}
{{- range until 3 }}{{ $seeds = append $seeds (printf "%s://%s-%d.%s:9644" $scheme $name . (include "tidewater.domain" $)) }}{{ end }}
{{- range $action := ternary (list "upgrade" "rollback") (list "rollback") .Release.IsUpgrade }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ $action }}
  labels: {{- include "tidewater.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: pre-{{ $action }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 240
  template:
    metadata:
      # Not the brokers' labels: their Services and their disruption budget must not select this pod.
      labels: {app.kubernetes.io/name: tidewater-check, app.kubernetes.io/instance: {{ $.Release.Name | quote }}}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      imagePullSecrets: {{- toYaml $.Values.image.pullSecrets | nindent 8 }}
      nodeSelector: {{- toYaml $.Values.nodeSelector | nindent 8 }}
      tolerations: {{- toYaml $.Values.tolerations | nindent 8 }}
      securityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: check
          image: {{ include "tidewater.image" $ | quote }}
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          command:
            - /tidewater
            - cluster
            - check
            - --admin={{ join "," $seeds }}
            - --token-file=/etc/tidewater/admin-token
            {{- if $.Values.tls.enabled }}
            - --admin-ca=/etc/tidewater/ca.crt
            {{- end }}
            - --ids-below={{ int $.Values.brokers }}
            - >-
              --hint=Nothing was changed. If this {{ $action }} is the repair, repeat it with --no-hooks; partitions may then be unavailable.
              {{- if eq $action "rollback" }}
              Otherwise roll back to the revision that 'helm history' shows as deployed, because Helm refuses upgrades until then.
              {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            requests: {cpu: 50m, memory: 128Mi}
            limits: {memory: 128Mi}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts: [{name: login, mountPath: /etc/tidewater, readOnly: true}]
      volumes:
        - name: login
          projected:
            defaultMode: 288 # 0440
            sources:
              - secret: {name: {{ include "tidewater.secret" $ }}, items: [{key: admin-token, path: admin-token}]}
              {{- if $.Values.tls.enabled }}
              - secret: {name: {{ include "tidewater.tlsSecret" $ }}, items: [{key: ca.crt, path: ca.crt}]}
              {{- end }}
{{- end }}
