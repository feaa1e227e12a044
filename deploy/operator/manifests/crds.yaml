# The operator's four kinds. A test compares their fields with the types in api.go.
apiVersion: v1
kind: List
items:
  - apiVersion: apiextensions.k8s.io/v1
    kind: CustomResourceDefinition
    metadata: {name: clusters.tidewater.dev}
    spec:
      group: tidewater.dev
      scope: Namespaced
      names: {kind: Cluster, plural: clusters, categories: [tidewater]}
      versions:
        - name: v1alpha1
          served: true
          storage: true
          subresources: {status: {}}
          additionalPrinterColumns: &columns
            - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
            - {name: Reason, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].reason'}
            - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
            - {name: Message, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].message'}
          schema:
            openAPIV3Schema:
              type: object
              required: [spec]
              properties:
                metadata:
                  type: object
                  properties:
                    name: {type: string, maxLength: 42, pattern: '^[a-z]([-a-z0-9]*[a-z0-9])?$'}
                spec:
                  type: object
                  required: [values]
                  x-kubernetes-validations:
                    - rule: has(self.readReplica) == has(oldSelf.readReplica)
                      message: readReplica cannot be added or removed; create another Cluster
                    - rule: "!(has(self.readReplica) && has(self.restore))"
                      message: choose one of readReplica and restore
                  properties:
                    brokers: {type: integer, minimum: 3, maximum: 1000, default: 3, description: A lower number decommissions the last brokers.}
                    values: {type: object, x-kubernetes-preserve-unknown-fields: true, description: "The values of the Helm chart, except brokers."}
                    clusterID:
                      type: string
                      pattern: '^[-_A-Za-z0-9]{22}$'
                      description: Copy status.clusterID here. Then no new cluster is founded, even after the loss of the namespace.
                    administrators:
                      type: array
                      items: {type: string}
                      description: The users whose resources may have rights with which they can become super users, such as Alter on the cluster.
                    readReplica:
                      type: object
                      description: Serves the cluster in values.bucket read-only.
                      properties:
                        clusterID: {type: string, description: The cluster to follow. Needed if the bucket has several.}
                    restore:
                      type: object
                      description: Continues a cluster from values.bucket, and fences its old brokers. Runs once, and only without volumes that have data.
                      required: [clusterID, incarnation]
                      properties:
                        clusterID: {type: string, pattern: '^[-_A-Za-z0-9]{22}$'}
                        incarnation: {type: integer, minimum: 1, maximum: 4294967295, description: The restore is refused if the bucket has another one.}
                        takeOver: {type: boolean, description: Do not wait until the old cluster has written nothing for a minute.}
                        withoutPasswords: {type: boolean, description: Restore even if the key of the users' passwords is lost.}
                        withoutHashKeys: {type: boolean, description: Restore even if the key of a topic's hashes is lost.}
                        endAtDamage: {type: boolean, description: "End a log before records that are damaged in the bucket, instead of failing."}
                    volumes:
                      type: object
                      properties:
                        whenDecommissioned: &policy {type: string, enum: [Retain, Delete], description: Retain is the default.}
                        whenDeleted: *policy
                status: &status
                  type: object
                  properties:
                    conditions:
                      type: array
                      items:
                        type: object
                        properties:
                          type: {type: string}
                          status: {type: string}
                          reason: {type: string}
                          message: {type: string}
                          observedGeneration: {type: integer}
                          lastTransitionTime: {type: string, format: date-time}
                    clusterID: {type: string, description: Of a Cluster.}
                    incarnation: {type: integer, description: Of a Cluster. Each restore raises it.}
                    owner: {type: boolean, description: This resource owns its name in the cluster.}
                    properties: {type: array, items: {type: string}, description: The properties that a Topic has set.}
                    passwordVersion: {type: string, description: The version of the Secret from which a User has its password.}
                    schemaID: {type: integer, description: The id of a Schema in the registry.}

  - apiVersion: apiextensions.k8s.io/v1
    kind: CustomResourceDefinition
    metadata: {name: topics.tidewater.dev}
    spec:
      group: tidewater.dev
      scope: Namespaced
      names: {kind: Topic, plural: topics, categories: [tidewater]}
      versions:
        - name: v1alpha1
          served: true
          storage: true
          subresources: {status: {}}
          additionalPrinterColumns: *columns
          schema:
            openAPIV3Schema:
              type: object
              required: [spec]
              properties:
                spec:
                  type: object
                  required: [cluster]
                  x-kubernetes-validations: &fixed
                    - rule: self.cluster == oldSelf.cluster && has(self.name) == has(oldSelf.name) && (!has(self.name) || self.name == oldSelf.name)
                      message: cluster and name cannot change; create another resource
                  properties:
                    cluster: &cluster {type: string, maxLength: 42, pattern: '^[a-z][-a-z0-9]*$', description: A Cluster in the same namespace.}
                    name: {type: string, maxLength: 249, pattern: '^[-._A-Za-z0-9]+$', description: The topic's name. That of the resource if empty.}
                    adopt: &adopt {type: boolean, description: Take over what has this name in the cluster already.}
                    partitions: {type: integer, minimum: 1, maximum: 10000}
                    replicas: {type: integer, minimum: 1, maximum: 1000}
                    tiered: {type: boolean, description: "Keeps the records forever, in the bucket."}
                    table:
                      type: object
                      description: Makes the topic tiered and an Iceberg table.
                      properties:
                        mode: {type: string, description: The value of tidewater.iceberg.mode. The default is auto.}
                        jsonSchema: {type: string, maxLength: 131072, description: The value of tidewater.iceberg.json.schema.}
                    properties:
                      type: object
                      maxProperties: 200
                      additionalProperties: {type: string, maxLength: 131072}
                      description: Topic properties. They override tiered and table.
                    whenDeleted: *policy
                status: *status

  - apiVersion: apiextensions.k8s.io/v1
    kind: CustomResourceDefinition
    metadata: {name: users.tidewater.dev}
    spec:
      group: tidewater.dev
      scope: Namespaced
      names: {kind: User, plural: users, categories: [tidewater]}
      versions:
        - name: v1alpha1
          served: true
          storage: true
          subresources: {status: {}}
          additionalPrinterColumns: *columns
          schema:
            openAPIV3Schema:
              type: object
              required: [spec]
              properties:
                spec:
                  type: object
                  required: [cluster]
                  x-kubernetes-validations: *fixed
                  properties:
                    cluster: *cluster
                    name: {type: string, maxLength: 249, pattern: '^[-._@A-Za-z0-9]+$', description: The user's name. That of the resource if empty.}
                    adopt: *adopt
                    password:
                      type: object
                      description: A Secret in the same namespace. Omit it for users who log in with Kerberos or a token.
                      required: [secret]
                      properties:
                        secret: {type: string, minLength: 1}
                        key: {type: string, default: password}
                    acls:
                      type: array
                      maxItems: 1000
                      items:
                        type: object
                        required: [resource, operations]
                        properties:
                          resource: {type: string, enum: [Topic, Group, Cluster, TransactionalId, User]}
                          name: &name {type: string, maxLength: 1000}
                          prefix: {type: boolean, description: The ACL covers all names that begin with name.}
                          operations:
                            type: array
                            minItems: 1
                            maxItems: 13
                            items:
                              type: string
                              enum: [All, Read, Write, Create, Delete, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs,
                                IdempotentWrite, CreateTokens, DescribeTokens]
                          deny: {type: boolean}
                    roles: {type: array, maxItems: 100, items: {type: string, minLength: 1, maxLength: 249}}
                    quotas:
                      type: object
                      maxProperties: 10
                      description: Kafka's quotas by name, such as producer_byte_rate.
                      additionalProperties: {type: integer, format: int64, minimum: 1, maximum: 1000000000000000}
                status: *status

  - apiVersion: apiextensions.k8s.io/v1
    kind: CustomResourceDefinition
    metadata: {name: schemas.tidewater.dev}
    spec:
      group: tidewater.dev
      scope: Namespaced
      names: {kind: Schema, plural: schemas, categories: [tidewater]}
      versions:
        - name: v1alpha1
          served: true
          storage: true
          subresources: {status: {}}
          additionalPrinterColumns: *columns
          schema:
            openAPIV3Schema:
              type: object
              required: [spec]
              properties:
                spec:
                  type: object
                  required: [cluster, schema]
                  x-kubernetes-validations: *fixed
                  properties:
                    cluster: *cluster
                    name: {type: string, minLength: 1, maxLength: 249, description: The subject. The name of the resource if empty.}
                    adopt: *adopt
                    type: {type: string, enum: [AVRO, JSON, PROTOBUF], default: AVRO}
                    schema: {type: string, maxLength: 131072, description: A change registers a new version.}
                    references:
                      type: array
                      maxItems: 100
                      items:
                        type: object
                        required: [name, subject, version]
                        properties:
                          name: *name
                          subject: *name
                          version: {type: integer, minimum: 1, maximum: 2147483647}
                    compatibility:
                      type: string
                      enum: [NONE, BACKWARD, BACKWARD_TRANSITIVE, FORWARD, FORWARD_TRANSITIVE, FULL, FULL_TRANSITIVE]
                    whenDeleted: *policy
                status: *status
