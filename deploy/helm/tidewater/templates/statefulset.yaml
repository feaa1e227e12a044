{{- if lt (int .Values.brokers) 3 }}{{ fail "brokers: want 3 or more; for one broker, run 'tidewater dev'" }}{{ end }}
{{- if and .Values.auth.enabled (not .Values.tls.enabled) }}
{{- fail "auth.enabled needs tls.enabled: without TLS, anyone who reaches a broker's rpc port could become administrator" }}
{{- end }}
{{- $name := include "tidewater.name" . }}
{{- $scheme := ternary "HTTPS" "HTTP" .Values.tls.enabled }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "tidewater.labels" . | nindent 4 }}
  # For guard.yaml.
  annotations: {tidewater.dev/access: {{ include "tidewater.access" . | quote }}}
spec:
  replicas: {{ int .Values.brokers }}
  serviceName: {{ $name }}-brokers
  # No broker is ready before a majority runs, so all start at once. Upgrades still replace one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  # Time for clients to find the restarted broker before the next one stops.
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "tidewater.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "tidewater.selector" . | nindent 8 }}
        {{- range $key, $value := .Values.podLabels }}
        {{ $key | quote }}: {{ include "tidewater.text" $value | quote }}
        {{- end }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- range $key, $value := . }}
        {{ $key | quote }}: {{ include "tidewater.text" $value | quote }}
        {{- end }}
      {{- end }}
    spec:
      serviceAccountName: {{ $name }}
      # Variables for services would begin with TIDEWATER_, like the settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 180
      imagePullSecrets: {{- toYaml .Values.image.pullSecrets | nindent 8 }}
      nodeSelector: {{- toYaml .Values.nodeSelector | nindent 8 }}
      tolerations: {{- toYaml .Values.tolerations | nindent 8 }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
        # Keeps outgoing connections off the port between brokers.
        sysctls: [{name: net.ipv4.ip_local_reserved_ports, value: "33145"}]
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.zones.whenUnsatisfiable }}
          labelSelector:
            matchLabels: {{- include "tidewater.selector" . | nindent 14 }}
      {{- if .Values.oneBrokerPerNode }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "tidewater.selector" . | nindent 18 }}
      {{- end }}
      containers:
        - name: broker
          image: {{ include "tidewater.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [/tidewater, broker]
          # The pod's status then says why the broker has ended.
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: TIDEWATER_NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            # From 1.35 on, Kubernetes copies this label from the node. Without the label, the broker has no rack.
            - name: TIDEWATER_RACK
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - {name: TIDEWATER_KAFKA_ADVERTISED, value: "$(POD_NAME).{{ include "tidewater.domain" . }}:9092"}
            - {name: TIDEWATER_RPC_ADVERTISED, value: "$(POD_NAME).{{ include "tidewater.domain" . }}:33145"}
            {{- with .Values.external.domain }}
            - name: TIDEWATER_KAFKA_LISTENERS
              value: "external=SASL_SSL://0.0.0.0:9094?advertised=$(POD_NAME).{{ . }}:{{ int $.Values.external.port }}"
            {{- end }}
            - {name: TIDEWATER_PROFILES_FILE, value: /etc/tidewater/config/profiles.yaml}
            - {name: TIDEWATER_PROFILE, value: pod}
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          envFrom: {{- toYaml .Values.envFrom | nindent 12 }}
          # The broker and `tidewater check` read tidewater.yaml from here.
          workingDir: /etc/tidewater/config
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: admin, containerPort: 9644}
            - {name: registry, containerPort: 8081}
            - {name: catalog, containerPort: 8181}
            - {name: rpc, containerPort: 33145}
            {{- if .Values.proxy.enabled }}
            - {name: proxy, containerPort: 8082}
            {{- end }}
            {{- if .Values.external.domain }}
            - {name: external, containerPort: 9094}
            {{- end }}
          lifecycle:
            preStop:
              exec:
                command: [/tidewater, cluster, maintenance, "on", self]
          # This probe ends the maintenance. A postStart hook cannot: it would wait for the other brokers, and they
          # cannot resolve this pod's name while the hook runs. A broker may wait for the others for days.
          startupProbe:
            exec:
              command: [/tidewater, cluster, maintenance, "off", self]
            periodSeconds: 5
            timeoutSeconds: 45
            failureThreshold: 100000
          readinessProbe:
            httpGet: {path: /health/ready, port: admin, scheme: {{ $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /health/live, port: admin, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/tidewater}
            - {name: config, mountPath: /etc/tidewater/config, readOnly: true}
            - {name: admin, mountPath: /etc/tidewater/admin, readOnly: true}
            {{- if .Values.tls.enabled }}
            - {name: tls, mountPath: /etc/tidewater/tls, readOnly: true}
            {{- end }}
            {{- if .Values.auth.metadataKeySecret }}
            - {name: keys, mountPath: /etc/tidewater/keys, readOnly: true}
            {{- end }}
            {{- if .Values.keyFiles }}
            - {name: key-files, mountPath: /etc/tidewater/files, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ (include (print .Template.BasePath "/configmap.yaml") . | fromYaml).metadata.name }}}
        - name: admin
          secret: {secretName: {{ include "tidewater.secret" . }}, defaultMode: 288} # 0440
        {{- if .Values.tls.enabled }}
        - name: tls
          secret: {secretName: {{ include "tidewater.tlsSecret" . }}, defaultMode: 288}
        {{- end }}
        {{- with .Values.auth.metadataKeySecret }}
        - name: keys
          secret: {secretName: {{ . }}, defaultMode: 288}
        {{- end }}
        {{- with .Values.keyFiles }}
        - name: key-files
          projected:
            defaultMode: 288
            sources:
              {{- range $setting, $file := . }}
              - secret:
                  name: {{ required (printf "keyFiles.%s.secret: name the Secret" $setting) $file.secret | quote }}
                  items: [{key: {{ $file.key | default $setting | quote }}, path: {{ $setting }}}]
              {{- end }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  # The volumes stay when the chart is uninstalled.
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
