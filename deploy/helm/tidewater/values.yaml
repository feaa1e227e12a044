# docs/operations/kubernetes.md explains the chart.

image:
  # Required. There is no public image yet: copy the image of `make release` to your registry.
  repository: ""
  # The chart's appVersion if empty.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# At least 3. Decommission a broker before you lower this number; otherwise the upgrade is refused.
brokers: 3
clusterDomain: cluster.local
# Accepts one change that the chart has refused. The refusal names the word.
override: ""

# For tiered topics and tables: s3://NAME?region=R, gs://NAME or abfss://CONTAINER@ACCOUNT.dfs.core.windows.net.
bucket: ""

# Workload identity gives the brokers their credentials for the bucket.
serviceAccount:
  # eks.amazonaws.com/role-arn, iam.gke.io/gcp-service-account or azure.workload.identity/client-id.
  annotations: {}
# Azure also needs azure.workload.identity/use: "true".
podLabels: {}
podAnnotations: {}
# For a store without workload identity: a secretRef with TIDEWATER_BUCKET_ACCESS_KEY and TIDEWATER_BUCKET_SECRET_KEY.
envFrom: []
# Further variables, such as a secret setting: {name: TIDEWATER_CONSOLE_OIDC_CLIENT_SECRET, valueFrom: {secretKeyRef: ...}}.
env: []
# Settings that name a file with secrets, each with its Secret: {policy-key-file: {secret: NAME, key: KEY}}.
# The same for sasl-kerberos-keytab, bucket-keys-file, link-keys-file, connect-keys-file and others.
# The key is the setting's name if empty.
keyFiles: {}
# Further files for the brokers, such as a private authority. Both lists are as in a pod.
extraVolumes: []
extraVolumeMounts: []

tls:
  # TLS at all ports.
  enabled: true
  # A Secret with tls.crt, tls.key and ca.crt. If empty, cert-manager issues the certificate.
  existingSecret: ""
  # An issuer that fills ca.crt, as {name: NAME, kind: ClusterIssuer}. If empty, the chart creates an authority.
  issuerRef: {}

auth:
  # SASL SCRAM and ACLs, with the super user admin. Needs TLS.
  enabled: true
  # A Secret with the keys admin-token, admin-password, and users (a line admin:PASSWORD). If empty, the chart creates one.
  # Set it if you render the chart without a cluster, as Argo CD does: each rendering would have new passwords.
  existingSecret: ""
  # A Secret with the key metadata-keys. Without it, a restore does not bring back the users' passwords.
  metadataKeySecret: ""

# A listener for Kafka clients outside Kubernetes, with TLS and logins. Each broker gets a Service, and the name POD.DOMAIN.
external:
  # Empty disables the listener.
  domain: ""
  port: 9094
  # LoadBalancer, or ClusterIP behind a gateway that routes TLS by name.
  type: LoadBalancer
  annotations: {}
  # The networks that may connect to a load balancer. All may if empty.
  sourceRanges: []

proxy:
  # The HTTP proxy at port 8082, with the same TLS and logins as Kafka clients.
  enabled: true

networkPolicy:
  # Only brokers reach the port between brokers. Turn it off if you have policies of your own: this one adds to what they allow.
  enabled: true
  # Who reaches the other ports, as the peers of a NetworkPolicy. Everyone if empty.
  clients: []

zones:
  # DoNotSchedule spreads the brokers evenly over the zones, and needs nodes with a zone. ScheduleAnyway only prefers that.
  whenUnsatisfiable: DoNotSchedule
# Never run two brokers on one node.
oneBrokerPerNode: true
nodeSelector: {}
tolerations: []

storage:
  size: 100Gi
  # The cluster's default if empty. Use block volumes on SSDs, with volumeBindingMode WaitForFirstConsumer.
  className: ""

# A broker and its child processes take seven eighths of the memory limit (docs/operations/memory.md).
resources:
  requests: {cpu: "1", memory: 3Gi}
  limits: {memory: 3Gi}

# Further keys of tidewater.yaml (docs/reference/settings.md).
settings:
  # Brokers with empty volumes found no new cluster in a bucket that has one. Set false to let several clusters share a prefix.
  require-unused-bucket: true
