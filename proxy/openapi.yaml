# The proxy serves this document as /openapi.json. TestDocumentHasEveryRoute compares it with routes.go, and `make proxy-test`
# runs schemathesis with it.
openapi: 3.1.0
info:
  title: Tidewater HTTP proxy
  version: "1"
  description: >-
    Produce, consume and manage topics over HTTP. The proxy has version 2 of the API of Confluent's REST Proxy,
    and the clusters, topics, configs and records of version 3. Logins, ACLs, quotas and policies are those of the Kafka port.
  license: {name: Apache 2.0, identifier: Apache-2.0}
security: [{}, {password: []}, {token: []}]

paths:
  /:
    get:
      operationId: getRoot
      summary: Check that the proxy answers
      responses:
        "200": {description: An empty object, content: {application/vnd.kafka.v2+json: {schema: {type: object}}}}
        <<: &errors {4XX: {$ref: "#/components/responses/Error"}, "503": {$ref: "#/components/responses/Error"}}
  /openapi.json:
    get:
      operationId: getOpenAPI
      summary: Get this document
      responses:
        "200": {description: The document, content: {application/json: {schema: {type: object}}}}
        <<: *errors

  /brokers:
    get:
      operationId: listBrokers
      summary: List the brokers that are up
      responses:
        "200":
          description: Their IDs
          content:
            application/vnd.kafka.v2+json:
              schema: {type: object, required: [brokers], properties: {brokers: {type: array, items: {type: integer}}}}
        <<: *errors
  /topics:
    get:
      operationId: listTopics
      summary: List the topics that the user may describe, except internal ones
      responses:
        "200": {description: Their names, content: {application/vnd.kafka.v2+json: {schema: {type: array, items: {type: string}}}}}
        <<: *errors
  /topics/{topic}:
    parameters: [&topic {$ref: "#/components/parameters/topic"}]
    get:
      operationId: getTopic
      summary: Describe a topic
      responses:
        "200":
          description: Its properties and partitions
          content:
            application/vnd.kafka.v2+json:
              schema:
                type: object
                required: [name, configs, partitions]
                properties:
                  name: {type: string}
                  configs: {type: object, additionalProperties: {type: [string, "null"]}}
                  partitions: &partitions {type: array, items: {$ref: "#/components/schemas/Partition"}}
        <<: *errors
    post:
      operationId: produce
      summary: Write records
      description: >-
        The media type names the format. Nothing is written unless all records can be encoded. After that each record has its
        own result, so check `error_code` of each. A request that is sent again writes its records again.
      requestBody: &produceBody
        required: true
        content:
          application/vnd.kafka.json.v2+json: {schema: {$ref: "#/components/schemas/ProduceJSON"}}
          application/vnd.kafka.binary.v2+json: {schema: {$ref: "#/components/schemas/ProduceBinary"}}
          application/vnd.kafka.avro.v2+json: &withSchema {schema: {$ref: "#/components/schemas/ProduceWithSchema"}}
          application/vnd.kafka.jsonschema.v2+json: *withSchema
          application/vnd.kafka.protobuf.v2+json: *withSchema
      responses: &produceResponses
        "200":
          description: The result of each record, in the order of the request
          content: {application/vnd.kafka.v2+json: {schema: {$ref: "#/components/schemas/Produced"}}}
        "403":
          description: The user lacks a right
          content:
            application/vnd.kafka.v2+json:
              schema: {anyOf: [{$ref: "#/components/schemas/Produced"}, {$ref: "#/components/schemas/Error"}]}
            application/json: {schema: {$ref: "#/components/schemas/Error"}}
        <<: *errors
  /topics/{topic}/partitions:
    parameters: [*topic]
    get:
      operationId: listPartitions
      summary: List the partitions of a topic
      responses:
        "200": {description: The partitions, content: {application/vnd.kafka.v2+json: {schema: *partitions}}}
        <<: *errors
  /topics/{topic}/partitions/{partition}:
    parameters: &inPartition [*topic, {$ref: "#/components/parameters/partition"}]
    get:
      operationId: getPartition
      summary: Describe a partition
      responses:
        "200": {description: The partition, content: {application/vnd.kafka.v2+json: {schema: {$ref: "#/components/schemas/Partition"}}}}
        <<: *errors
    post:
      operationId: produceToPartition
      summary: Write records to one partition
      requestBody: *produceBody
      responses: *produceResponses
  /topics/{topic}/partitions/{partition}/offsets:
    parameters: *inPartition
    get:
      operationId: getOffsets
      summary: Get the first offset of a partition, and the one after its last record
      responses:
        "200":
          description: Both offsets
          content:
            application/vnd.kafka.v2+json:
              schema:
                type: object
                required: [beginning_offset, end_offset]
                properties: {beginning_offset: &offset {type: integer, format: int64, minimum: 0}, end_offset: *offset}
        <<: *errors
  /topics/{topic}/partitions/{partition}/records:
    parameters: *inPartition
    get:
      operationId: readPartition
      summary: Read from an offset, without a consumer
      description: The header Accept names the format, and the default is binary. The request is safe to repeat.
      parameters:
        - {name: offset, in: query, required: true, schema: *offset, example: 0}
        - {name: isolation.level, in: query, schema: &isolation {enum: [read_uncommitted, read_committed]}}
        - &timeout {$ref: "#/components/parameters/timeout"}
        - &maxBytes {$ref: "#/components/parameters/max_bytes"}
        - &count {$ref: "#/components/parameters/count"}
      responses:
        "200":
          description: The records, or none if the time is up
          headers:
            Tidewater-Next-Offset: {description: The offset for the next request, required: true, schema: *offset}
          content: &records
            application/vnd.kafka.binary.v2+json: &recordList {schema: {type: array, items: {$ref: "#/components/schemas/Record"}}}
            application/vnd.kafka.json.v2+json: *recordList
            application/vnd.kafka.avro.v2+json: *recordList
            application/vnd.kafka.jsonschema.v2+json: *recordList
            application/vnd.kafka.protobuf.v2+json: *recordList
        <<: *errors

  /consumers/{group}:
    parameters: [&group {$ref: "#/components/parameters/group"}]
    post:
      operationId: createConsumer
      summary: Create a consumer instance
      description: Every broker serves the instance. It belongs to the user who creates it.
      requestBody:
        content:
          application/vnd.kafka.v2+json:
            schema:
              type: object
              additionalProperties: false
              properties:
                name: {type: [string, "null"], maxLength: 255, description: The default is a random name}
                format: {enum: [binary, json, avro, jsonschema, protobuf], default: binary}
                auto.offset.reset: {enum: [latest, earliest, none, largest, smallest], default: latest}
                auto.commit.enable: {enum: ["true", "false", true, false], default: "true"}
                isolation.level: *isolation
                consumer.request.timeout.ms: {type: [integer, string], description: The default timeout of polls}
                fetch.min.bytes: {type: [integer, string], description: Has no effect}
      responses:
        "200":
          description: The instance
          headers: &cursorHeader
            Tidewater-Cursor: {description: Send it with the next poll or commit, required: true, schema: {type: string}}
          content:
            application/vnd.kafka.v2+json:
              schema: {type: object, required: [instance_id, base_uri], properties: {instance_id: {type: string}, base_uri: {type: string}}}
          links:
            subscribe: {operationId: subscribe, parameters: &created {group: $request.path.group, instance: $response.body#/instance_id}}
            assign: {operationId: assign, parameters: *created}
            poll: {operationId: poll, parameters: *created}
            commit: {operationId: commit, parameters: *created}
            delete: {operationId: deleteConsumer, parameters: *created}
        <<: *errors
  /consumers/{group}/instances/{instance}:
    parameters: &inInstance [*group, {$ref: "#/components/parameters/instance"}]
    delete:
      operationId: deleteConsumer
      summary: Delete an instance
      description: With auto.commit.enable, it commits first.
      parameters: [&cursor {$ref: "#/components/parameters/cursor"}]
      responses: &done
        "204": {description: Done}
        <<: *errors
  /consumers/{group}/instances/{instance}/subscription:
    parameters: *inInstance
    post:
      operationId: subscribe
      summary: Join the group, with topics or with a regular expression (RE2)
      requestBody:
        required: true
        content:
          application/vnd.kafka.v2+json:
            schema:
              type: object
              properties:
                topics: {type: [array, "null"], maxItems: 1000, items: &topicName {type: string, minLength: 1, examples: [orders]}}
                topic_pattern: {type: [string, "null"]}
      responses: *done
    get:
      operationId: getSubscription
      summary: List the subscribed topics
      responses:
        "200":
          description: For a pattern, the topics of which the instance has partitions
          content:
            application/vnd.kafka.v2+json:
              schema: {type: object, required: [topics], properties: {topics: {type: array, items: {type: string}}}}
        <<: *errors
    delete:
      operationId: unsubscribe
      summary: Give up all partitions
      responses: *done
  /consumers/{group}/instances/{instance}/assignments:
    parameters: *inInstance
    post:
      operationId: assign
      summary: Choose partitions without joining the group
      requestBody: &partitionsBody
        required: true
        content: &partitionList {application/vnd.kafka.v2+json: {schema: {$ref: "#/components/schemas/Partitions"}}}
      responses: *done
    get:
      operationId: getAssignment
      summary: List the partitions of the instance
      responses:
        "200": {description: The partitions, content: *partitionList}
        <<: *errors
  /consumers/{group}/instances/{instance}/positions:
    parameters: *inInstance
    post:
      operationId: seek
      summary: Set the offsets at which the next poll reads
      requestBody:
        required: true
        content: &offsetList
          application/vnd.kafka.v2+json:
            schema: {type: object, required: [offsets], properties: {offsets: {type: array, items: {$ref: "#/components/schemas/Offset"}}}}
      responses: *done
  /consumers/{group}/instances/{instance}/positions/beginning:
    parameters: *inInstance
    post:
      operationId: seekToBeginning
      summary: Go to the first offset; an empty list means all partitions
      requestBody: *partitionsBody
      responses: *done
  /consumers/{group}/instances/{instance}/positions/end:
    parameters: *inInstance
    post:
      operationId: seekToEnd
      summary: Go behind the last record; an empty list means all partitions
      requestBody: *partitionsBody
      responses: *done
  /consumers/{group}/instances/{instance}/offsets:
    parameters: *inInstance
    post:
      operationId: commit
      summary: Commit offsets
      description: >-
        An offset names the last record that the client has processed, so the group gets that offset plus 1. Without a list,
        the request commits all records that the instance has returned. If the client uses cursors, it commits only those that a
        cursor has confirmed. An empty list commits nothing. The list can also have the name partitions.
      parameters: [*cursor]
      requestBody:
        content:
          application/vnd.kafka.v2+json:
            schema: {type: object, properties: {offsets: {type: [array, "null"], items: {$ref: "#/components/schemas/Offset"}}}}
      responses:
        "200": {description: Done, content: {application/vnd.kafka.v2+json: {schema: {type: array, maxItems: 0}}}}
        <<: *errors
    get:
      operationId: getCommitted
      summary: Get the group's offsets
      description: The request may have a body like that of `assign`. Without one, it asks for the partitions of the instance.
      responses:
        "200": {description: The partitions that have an offset, content: *offsetList}
        <<: *errors
  /consumers/{group}/instances/{instance}/records:
    parameters: *inInstance
    get:
      operationId: poll
      summary: Get the next records
      description: >-
        Send the last cursor that you have received. If a response was lost, its records come again. Without cursors, a lost
        response loses its records.
      parameters: [*cursor, *timeout, *maxBytes, *count]
      responses:
        "200": {description: "The records, or none if the time is up", headers: *cursorHeader, content: *records}
        <<: *errors

  /v3/clusters:
    get:
      operationId: listClusters
      summary: List this cluster
      responses:
        "200":
          description: A list with one cluster
          content: {application/json: {schema: {$ref: "#/components/schemas/List", properties: {data: {items: {$ref: "#/components/schemas/Resource"}}}}}}
        <<: *errors
  /v3/clusters/{cluster}:
    parameters: [&cluster {$ref: "#/components/parameters/cluster"}]
    get:
      operationId: getCluster
      summary: Describe the cluster
      responses:
        "200": {description: The cluster, content: {application/json: {schema: {$ref: "#/components/schemas/Resource"}}}}
        <<: *errors
  /v3/clusters/{cluster}/topics:
    parameters: [*cluster]
    get:
      operationId: listTopicsV3
      summary: List the topics that the user may describe, except internal ones
      responses:
        "200":
          description: The topics
          content: {application/json: {schema: {$ref: "#/components/schemas/List", properties: {data: {items: {$ref: "#/components/schemas/Topic"}}}}}}
        <<: *errors
    post:
      operationId: createTopic
      summary: Create a topic
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [topic_name]
              properties:
                topic_name: {type: string, pattern: "^[a-zA-Z0-9._-]{1,249}$"}
                partitions_count: {type: [integer, "null"], format: int32}
                replication_factor: {type: [integer, "null"], minimum: -1, maximum: 32767}
                replicas_assignments:
                  type: [array, "null"]
                  items: {type: object, properties: {partition_id: {type: integer}, broker_ids: {type: array, items: {type: integer}}}}
                configs: {type: [array, "null"], items: {$ref: "#/components/schemas/Property"}}
                validate_only: &flag {type: [boolean, "null"]}
      responses:
        "200": {description: With validate_only; the topic can be created, content: &topicV3 {application/json: {schema: {$ref: "#/components/schemas/Topic"}}}}
        "201": {description: The new topic, content: *topicV3}
        <<: *errors
  /v3/clusters/{cluster}/topics/{topic}:
    parameters: &inTopic [*cluster, *topic]
    get:
      operationId: getTopicV3
      summary: Describe a topic
      responses: &topicResponses
        "200": {description: The topic, content: *topicV3}
        <<: *errors
    patch:
      operationId: addPartitions
      summary: Raise the number of partitions
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object, required: [partitions_count], properties: {partitions_count: {type: integer, format: int32, minimum: 1}}}
      responses: *topicResponses
    delete:
      operationId: deleteTopic
      summary: Delete a topic
      responses: *done
  /v3/clusters/{cluster}/topics/{topic}/configs:
    parameters: *inTopic
    get:
      operationId: listConfigs
      summary: List the properties of a topic
      responses:
        "200":
          description: The properties
          content: {application/json: {schema: {$ref: "#/components/schemas/List", properties: {data: {items: {$ref: "#/components/schemas/Config"}}}}}}
        <<: *errors
  /v3/clusters/{cluster}/topics/{topic}/configs:alter:
    parameters: *inTopic
    post:
      operationId: alterConfigs
      summary: Set and reset several properties at once
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [data]
              properties: {data: {type: array, items: {$ref: "#/components/schemas/Property"}}, validate_only: *flag}
      responses: *done
  /v3/clusters/{cluster}/topics/{topic}/configs/{name}:
    parameters: [*cluster, *topic, {name: name, in: path, required: true, schema: {type: string, minLength: 1}, example: retention.ms}]
    get:
      operationId: getConfig
      summary: Get a property
      responses:
        "200": {description: The property, content: {application/json: {schema: {$ref: "#/components/schemas/Config"}}}}
        <<: *errors
    put:
      operationId: setConfig
      summary: Set a property
      requestBody:
        required: true
        content: {application/json: {schema: {type: object, required: [value], properties: {value: {type: string, examples: ["86400000"]}}}}}
      responses: *done
    delete:
      operationId: resetConfig
      summary: Reset a property to its default
      responses: *done
  /v3/clusters/{cluster}/topics/{topic}/records:
    parameters: *inTopic
    post:
      operationId: produceStream
      summary: Write one record, or a stream of records
      description: >-
        The body is any number of objects, one after the other. Each gets one line in the response, in the same order, while the
        request goes on. The status is 200 even if records fail, so check `error_code` of each.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              properties:
                partition_id: &partitionOrNull {type: [integer, "null"], format: int32, minimum: 0}
                headers: {$ref: "#/components/schemas/Headers"}
                key: {$ref: "#/components/schemas/Data"}
                value: {$ref: "#/components/schemas/Data"}
                timestamp: {type: [string, "null"], format: date-time}
      responses:
        "200":
          description: One result for each record
          content: {application/json: {schema: {oneOf: [{$ref: "#/components/schemas/Delivery"}, {$ref: "#/components/schemas/Error"}]}}}
        <<: *errors

components:
  securitySchemes:
    password: {type: http, scheme: basic, description: A user of the Kafka port}
    token: {type: http, scheme: bearer, description: "A token of the OpenID provider, if the Kafka port has OAUTHBEARER"}
  parameters:
    cluster: {name: cluster, in: path, required: true, schema: {type: string, minLength: 1}, description: The cluster_id of listClusters}
    topic: {name: topic, in: path, required: true, schema: {type: string, minLength: 1, maxLength: 249}, example: orders}
    partition: {name: partition, in: path, required: true, schema: &partition {type: integer, format: int32, minimum: 0}, example: 0}
    group: {name: group, in: path, required: true, schema: &name {type: string, minLength: 1, maxLength: 255}, example: billing}
    instance: {name: instance, in: path, required: true, schema: *name, example: one}
    cursor: {name: Tidewater-Cursor, in: header, schema: {type: string}, description: Confirms the response that had this cursor}
    timeout:
      name: timeout
      in: query
      schema: &number {type: integer, format: int64}
      description: Milliseconds to wait for records. The default is 1000, and more than 60000 counts as 60000.
    max_bytes: {name: max_bytes, in: query, schema: *number, description: Limits keys and values together. The first record passes anyway.}
    count: {name: count, in: query, schema: *number, description: Limits the number of records. The first record passes anyway.}
  responses:
    Error:
      description: The request has failed. After 429 and 503, send it again when Retry-After has passed.
      content:
        application/vnd.kafka.v2+json: {schema: {$ref: "#/components/schemas/Error"}}
        application/json: {schema: {$ref: "#/components/schemas/Error"}}
  schemas:
    Error:
      type: object
      required: [error_code, message]
      properties:
        error_code: {type: integer, minimum: 400, description: "The HTTP status, or the status times 100 plus a number"}
        message: {type: string}
    Partition:
      type: object
      required: [partition, leader, replicas]
      properties:
        partition: *partition
        leader: {type: integer}
        replicas:
          type: array
          items:
            type: object
            required: [broker, leader, in_sync]
            properties: {broker: {type: integer}, leader: {type: boolean}, in_sync: {type: boolean}}
    Base64: {type: [string, "null"], contentEncoding: base64, pattern: "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$"}
    Headers:
      type: [array, "null"]
      items:
        type: object
        description: The name of a header is key or name. Responses use key.
        additionalProperties: false
        oneOf: [{required: [key]}, {required: [name]}]
        properties: {key: {type: string}, name: {type: string}, value: {$ref: "#/components/schemas/Base64"}}
    ProduceJSON:
      type: object
      required: [records]
      properties:
        records: &jsonRecords
          type: array
          minItems: 1
          maxItems: 10000
          items:
            type: object
            additionalProperties: false
            properties: {key: {}, value: {}, partition: *partitionOrNull, headers: {$ref: "#/components/schemas/Headers"}}
    ProduceBinary:
      type: object
      required: [records]
      properties:
        records:
          <<: *jsonRecords
          items:
            type: object
            additionalProperties: false
            properties:
              key: {$ref: "#/components/schemas/Base64"}
              value: {$ref: "#/components/schemas/Base64"}
              partition: *partitionOrNull
              headers: {$ref: "#/components/schemas/Headers"}
    ProduceWithSchema:
      type: object
      description: A schema is registered under TOPIC-key or TOPIC-value. Keys and values that are null need none.
      required: [records]
      properties:
        key_schema: &text {type: [string, "null"]}
        key_schema_id: &id {type: [integer, "null"], format: int32, minimum: 1}
        value_schema: {type: [string, "null"], examples: ['"string"', "{}", 'syntax = "proto3"; message M { string s = 1; }']}
        value_schema_id: *id
        records: *jsonRecords
    Produced:
      type: object
      required: [offsets, key_schema_id, value_schema_id]
      properties:
        key_schema_id: *id
        value_schema_id: *id
        offsets:
          type: array
          items:
            type: object
            required: [partition, offset, error_code, error]
            properties:
              partition: *partitionOrNull
              offset: {type: [integer, "null"], format: int64, minimum: 0}
              error_code:
                enum: [null, 40301, 50002, 50003]
                description: 50002 is a refusal. After 50003 the record may have been written, and another attempt may succeed.
              error: *text
    Record:
      type: object
      required: [topic, key, value, partition, offset]
      properties: {topic: {type: string}, key: {}, value: {}, partition: *partition, offset: *offset, headers: {$ref: "#/components/schemas/Headers"}}
    Partitions:
      type: object
      required: [partitions]
      properties:
        partitions: {type: array, items: {type: object, required: [topic, partition], properties: {topic: *topicName, partition: *partition}}}
    Offset:
      type: object
      required: [topic, partition, offset]
      properties: {topic: *topicName, partition: *partition, offset: *offset, metadata: *text}
    List:
      type: object
      required: [kind, metadata, data]
      properties: {kind: {type: string}, metadata: {type: object}, data: {type: array}}
    Resource:
      type: object
      required: [kind, metadata, cluster_id]
      properties:
        kind: {type: string}
        cluster_id: {type: string}
        metadata: {type: object, required: [self, resource_name], properties: {self: {type: string}, resource_name: {type: string}}}
    Topic:
      $ref: "#/components/schemas/Resource"
      required: [topic_name, is_internal, partitions_count, replication_factor]
      properties:
        topic_name: {type: string}
        is_internal: {type: boolean}
        partitions_count: {type: integer}
        replication_factor: {type: integer}
    Config:
      $ref: "#/components/schemas/Resource"
      required: [topic_name, name, value, is_default, is_read_only, is_sensitive, source, synonyms]
      properties:
        topic_name: {type: string}
        name: {type: string}
        value: *text
        is_default: {type: boolean}
        is_read_only: {type: boolean}
        is_sensitive: {type: boolean}
        source: {type: string}
        synonyms: {type: array, items: {type: object, properties: {name: {type: string}, value: *text, source: {type: string}}}}
    Property:
      type: object
      required: [name]
      properties: {name: {type: string, examples: [retention.ms]}, value: *text, operation: {enum: [SET, DELETE, null]}}
    Data:
      type: [object, "null"]
      description: Without schema, schema_id and schema_version, a type with a schema uses the latest version of the subject.
      additionalProperties: false
      properties:
        type: {enum: [BINARY, JSON, STRING, AVRO, JSONSCHEMA, PROTOBUF, null]}
        data: {}
        subject: *text
        subject_name_strategy: {enum: [TOPIC_NAME, RECORD_NAME, TOPIC_RECORD_NAME, null]}
        schema: *text
        schema_id: *id
        schema_version: *id
    Delivery:
      type: object
      required: [error_code, cluster_id, topic_name, partition_id, offset, timestamp]
      properties:
        error_code: {const: 200}
        cluster_id: {type: string}
        topic_name: {type: string}
        partition_id: *partition
        offset: *offset
        timestamp: {type: string, format: date-time}
        key: &written
          type: object
          required: [size]
          properties: {type: {type: string}, size: {type: integer}, subject: {type: string}, schema_id: *id, schema_version: *id}
        value: *written
