# What `make freeze` stores, and how later builds are checked against it. docs/formats/README.md has the rules.
# Nothing that is checked may expire, or depend on an address or a path.
#
# A step has:
#   do      a command of tidewater, or one of the capital words in frozen_steps_test.go
#   input   its standard input, or the body of its request
#   fields  the fields of its JSON output that count
#   has     a regular expression; the step is repeated until its output matches
#   fails   it must be refused, and the error is its output
#   in      where it holds, if not in all of directory, restore and replica

write:
  # The first incarnation. A promote ends it, so the second one refers to its objects.
  - do: topic create ticks
  - do: topic create tiered -p 2 -c segment.ms=1000 -c local.retention.ms=1
  - {do: produce tiered -p 0 -k key -H name=value, input: "trimmed\nplain"}
  - {do: produce tiered -p 0 -z gzip, input: gzip gzip gzip gzip gzip gzip gzip gzip gzip gzip gzip gzip gzip gzip gzip}
  - {do: produce tiered -p 1 -z snappy, input: snappy snappy snappy snappy snappy snappy snappy snappy snappy snappy}
  - {do: produce tiered -p 1 -z lz4, input: lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4}
  - {do: TRANSACTION first abort tiered, input: aborted}
  - {do: TRANSACTION first commit tiered, input: committed}
  - do: topic create raw -c tidewater.iceberg.mode=key_value -c 'tidewater.iceberg.partition.spec=bucket(2, kafka_key)'
  - {do: produce raw -k a, input: one}
  - {do: sql 'select count(*) from raw' -o csv, has: "1"}
  - do: MOVE
  - do: FAILOVER

  # Logs
  - do: topic create trimmed -c segment.ms=1000
  - do: BATCHES trimmed 1000 1
  - do: TRIM trimmed
  - {do: produce tiered -p 1 -z zstd, input: zstd zstd zstd zstd zstd zstd zstd zstd zstd zstd zstd zstd zstd zstd zstd}
  - {do: KAFKA DeleteRecords, input: '{"Topics": [{"Topic": "tiered", "Partitions": [{"Offset": 1}]}]}'}
  - do: topic create large --tiered=false -c segment.bytes=1048576
  - do: BATCHES large 30 500000
  - do: topic create local --tiered=false -c message.timestamp.type=LogAppendTime
  - {do: TRANSACTION second abort local, input: aborted}
  - {do: TRANSACTION second commit local, input: committed}
  - do: topic create compacted --tiered=false -c cleanup.policy=compact -c segment.ms=1000 -c max.compaction.lag.ms=1000
  - do: topic create compacted-tiered -c cleanup.policy=compact -c segment.ms=1000 -c max.compaction.lag.ms=1000
  - {do: produce compacted --key-separator =, input: "a=old\nb=only\na=new"}
  - {do: produce compacted-tiered --key-separator =, input: "a=old\nb=only\na=new"}

  # Security and properties
  - do: user set ana --new-password-file password
  - do: acl allow User:ana --operation read --topic tiered --topic masked --group-prefix ana.
  - do: role create analysts
  - do: role grant analysts --deny --operation all --topic masked
  - do: role add-member analysts ana Group:data
  - do: quota set user=ana producer_byte_rate=10MiB
  - do: quota set ip=192.0.2.1 connection_creation_rate=100
  - {do: KAFKA CreateDelegationToken, input: '{"MaxLifetimeMillis": -1}'}
  - do: cluster properties --set message.max.bytes=2000000
  - do: topic alter __audit_log --set retention.ms=-1

  # Schemas and tables
  - {do: schema add typed-value -, input: '{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}'}
  - do: POST registry/subjects/proto/versions
    input: '{"schemaType": "PROTOBUF", "schema": "syntax = \"proto3\"; message M { int64 id = 1; }"}'
  - {do: POST registry/subjects/json/versions, input: '{"schemaType": "JSON", "schema": "{\"type\": \"object\"}"}'}
  - do: schema delete json
  - do: schema level typed-value --set FULL
  - do: topic create typed -c tidewater.iceberg.mode=value_schema_id_prefix -c confluent.value.schema.validation=true
  - {do: produce typed, input: '{"id": 1}'}
  - do: >-
      topic create fixed -c tidewater.iceberg.mode=json
      -c 'tidewater.iceberg.json.schema={"type": "object", "properties": {"id": {"type": "integer"}}}'
  - {do: produce fixed, input: "{\"id\": 1}\nno JSON"}
  - do: topic create events --table
  - {do: produce events, input: '{"id": 1}'}
  - {do: sql 'select id from events' -o csv, has: "1"}
  - {do: produce events, input: '{"id": 2, "user": {"name": "ana"}}'}
  - do: topic create upsert2 --table -c tidewater.iceberg.upsert=key -c tidewater.iceberg.compaction=false
  - do: >-
      topic create upsert3 --table -c tidewater.iceberg.upsert=key -c tidewater.iceberg.compaction=false
      -c tidewater.iceberg.format.version=3
  - {do: produce upsert2 --key-separator =, input: &rows "a={\"id\": 1}\nb={\"id\": 2}\nc={\"id\": 3}"}
  - {do: produce upsert3 --key-separator =, input: *rows}
  - {do: sql 'select id from upsert2' -o csv, has: "3"}
  - {do: sql 'select id from upsert3' -o csv, has: "3"}
  - {do: produce upsert2 --key-separator = --tombstones, input: &changes "a={\"id\": 4}\nb="}
  - {do: produce upsert3 --key-separator = --tombstones, input: *changes}
  - do: topic create changes --table -c tidewater.iceberg.upsert=debezium
  - do: produce changes --key-separator =
    input: |
      {"id": 1}={"op": "c", "before": null, "after": {"id": 1, "name": "old"}, "source": {}}
      {"id": 1}={"op": "u", "before": null, "after": {"id": 1, "name": "new"}, "source": {}}
  - {do: produce raw -k b, input: two}
  - {do: POST catalog/v1/namespaces, input: '{"namespace": ["own"]}'}
  - {do: POST catalog/v1/namespaces, input: '{"namespace": ["own", "nested"], "properties": {"comment": "kept"}}'}
  - do: POST catalog/v1/namespaces/own/tables
    input: '{"name": "made", "schema": {"type": "struct", "fields": [{"id": 1, "name": "n", "type": "long", "required": false}]}}'
  - do: POST catalog/v1/namespaces/own/tables
    input: '{"name": "gone", "schema": {"type": "struct", "fields": [{"id": 1, "name": "n", "type": "long", "required": false}]}}'
  - do: DELETE catalog/v1/namespaces/own/tables/gone?purgeRequested=true
  - do: POST catalog/v1/namespaces/own/views
    input: >-
      {"name": "seen", "schema": {"type": "struct", "fields": [{"id": 1, "name": "id", "type": "long", "required": false}]},
      "view-version": {"version-id": 1, "schema-id": 0, "timestamp-ms": 1, "summary": {}, "default-namespace": ["topics"],
      "representations": [{"type": "sql", "dialect": "spark", "sql": "select id from events"}]}, "properties": {}}

  # Topics that have left, or come back
  - do: topic create kept --table
  - do: topic create purged --table -c tidewater.iceberg.delete=true
  - do: topic create deleted
  - do: topic create unmounted
  - do: topic create moved --table
  - {do: produce kept, input: '{"id": 1}'}
  - {do: produce purged, input: '{"id": 1}'}
  - {do: sql 'select id from purged' -o csv, has: "1"}
  - {do: produce deleted, input: was deleted}
  - {do: produce unmounted, input: was unmounted}
  - {do: produce moved, input: '{"id": 1}'}
  - do: topic unmount unmounted
  - do: topic unmount moved
  - do: topic mount moved --as mounted

  # Policies, transforms and links. The link is paused, because its source will be gone.
  - do: "topic create masked -c 'tidewater.policy.masks=email: hash; card: remove' -c 'tidewater.policy.rules=positive: value.n > 0'"
  - {do: produce masked, input: &private '{"n": 1, "email": "ana@shop.example", "card": "1234"}'}
  - do: topic create jobs
  - do: topic create transformed
  - {do: produce jobs, input: first}
  - {do: SAVE code.js, input: "function transform(r) { return {value: r.value + env.END} }"}
  - do: transform deploy append --file code.js --input jobs --output transformed --from earliest --env END=-seen
  - do: link create old --source $SOURCE --acls

  # Groups
  - do: KAFKA IncrementalAlterConfigs
    input: '{"Resources": [{"ResourceType": "GROUP_CONFIG", "ResourceName": "share", "Configs": [{"Name": "share.auto.offset.reset", "Value": "earliest"}]}]}'
  - do: JOIN classic classic jobs
  - do: JOIN consumer consumer jobs
  - do: JOIN share share jobs
  - do: group seek streams jobs --to 1
  - do: KAFKA StreamsGroupHeartbeat
    input: >-
      {"Group": "streams", "MemberID": "m", "ProcessID": "p", "RebalanceTimeoutMillis": 1000, "ActiveTasks": [], "StandbyTasks": [],
      "WarmupTasks": [], "Topology": {"Subtopologies": [{"SubtopologyID": "0", "SourceTopics": ["jobs"]}]}}

  - {do: RECORDS mirrored, has: ^3 records}
  - {do: acl list, has: "User:copied"}
  - {do: group list, has: copied}
  - do: link pause old
  - do: topic delete kept purged deleted
  - {do: RECORDS transformed, has: first-seen}
  - {do: FILES bucket/*/frozen/*/*/*/trimmed*/0/manifest/*, has: boundary}

  # A clean stop writes the segments. What follows is left in the journal and in tail objects.
  - do: RESTART
  - {do: produce local, input: in the journal}
  - do: topic create pending
  - {do: TRANSACTION second commit pending, input: committed}
  - {do: TRANSACTION third open pending, input: open}

# The answers are stored with the data. Each later build must give the same.
questions:
  - {do: RECORDS tiered, has: ^6 records}
  - {do: RECORDS tiered uncommitted, has: ^7 records}
  - {do: RECORDS pending uncommitted, has: ^2 records}
  - {do: RECORDS local, has: ^2 records, in: directory}
  - {do: RECORDS large, has: ^30 records, in: directory}
  - {do: RECORDS compacted, has: ^2 records, in: directory}
  - {do: RECORDS compacted-tiered, has: ^2 records}
  - {do: RECORDS mounted, has: ^1 records}
  - {do: RECORDS mirrored, has: ^3 records}
  - {do: RECORDS masked, has: email}
  - {do: RECORDS transformed, has: first-seen}
  - {do: PROPERTIES tiered local compacted compacted-tiered raw typed fixed upsert3 masked, has: hash.key, in: directory restore}
  - {do: KAFKA Metadata, input: '{"Topics": [{"Topic": "tiered"}]}', fields: ClusterID TopicID, has: ClusterID, in: directory restore}
  - {do: RECORDS tiered as-ana, has: ^6 records}
  - {do: LOGIN $TOKEN, has: accepted, in: directory}
  - do: KAFKA DescribeACLs
    input: '{"ResourceType": "ANY", "ResourcePatternType": "ANY", "Operation": "ANY", "PermissionType": "ANY"}'
    fields: ResourceType ResourceName ResourcePatternType Principal Host Operation PermissionType
    has: analysts.*User:ana.*User:copied
    in: directory restore
  - {do: role list -o json, fields: role members, has: members=2, in: directory restore}
  - {do: KAFKA DescribeClientQuotas, fields: Type Name Key Value, has: connection_creation_rate.*producer_byte_rate, in: directory restore}
  - do: KAFKA DescribeConfigs
    input: >-
      {"Resources": [{"ResourceType": "BROKER", "ConfigNames": ["message.max.bytes"]},
      {"ResourceType": "GROUP_CONFIG", "ResourceName": "share", "ConfigNames": ["share.auto.offset.reset"]}]}
    fields: Name Value
    has: 2000000.*earliest
    in: directory restore
  - {do: audit --since all --action topic.delete --format json, fields: time principal action resource outcome, has: purged, in: directory restore}
  - {do: KAFKA ListGroups, fields: Group GroupType, has: "(?i)Type=classic.*Type=consumer.*Type=share.*Type=streams", in: directory restore}
  - do: KAFKA OffsetFetch
    input: '{"Groups": [{"Group": "classic", "MemberEpoch": -1}, {"Group": "consumer", "MemberEpoch": -1}, {"Group": "streams", "MemberEpoch": -1}, {"Group": "copied", "MemberEpoch": -1}]}'
    fields: Partition Offset
    has: (Offset=1.*){3}Offset=2
  - {do: KAFKA DescribeShareGroupOffsets, input: '{"Groups": [{"GroupID": "share"}]}', fields: Topic StartOffset, has: StartOffset=1, in: directory restore}
  - {do: "GET registry/schemas?deleted=true", fields: subject version id schema, has: json.*proto.*Order}
  - {do: GET registry/subjects, has: '^\["proto","typed-value"\]'}
  - {do: GET registry/config/typed-value, fields: compatibilityLevel, has: FULL}
  - {do: "sql 'select kafka_offset, kafka_key from raw order by 1' -o csv", has: "0,.*1,"}
  - {do: sql 'select id from typed' -o csv, has: "1"}
  - {do: sql 'select id from fixed' -o csv, has: "1"}
  - {do: sql 'select kafka_offset from fixed__dlq' -o csv, has: "1"}
  - {do: "sql 'select id, user.name from events order by 1' -o csv", has: "2,ana"}
  - {do: sql 'select id from upsert2 order by 1' -o csv, has: '^id\n3\n4\n$'}
  - {do: sql 'select id from upsert3 order by 1' -o csv, has: '^id\n3\n4\n$'}
  - {do: sql 'select name from changes' -o csv, has: '^name\nnew\n$'}
  - {do: sql 'select id from kept' -o csv, has: "1"}
  - {do: sql 'select id from mounted' -o csv, has: "1"}
  - {do: GET catalog/v1/namespaces/own%1Fnested, fields: comment, has: kept}
  - {do: GET catalog/v1/namespaces/own/tables/made, fields: table-uuid name, has: name=n}
  - {do: GET catalog/v1/namespaces/own/views/seen, fields: view-uuid sql, has: from events}
  - {do: link list -o json, fields: link source paused, has: paused=true, in: directory restore}

# These steps run only on the frozen data, after the questions.
then:
  - {do: RECORDS masked as-ana, fails: true, has: TOPIC_AUTHORIZATION_FAILED}
  # The open transaction is aborted, by its age or by the next producer with its id.
  - {do: TRANSACTION third commit pending, input: later, in: &writable directory restore}
  - {do: RECORDS pending, has: ^2 records.*committed.*later, in: *writable}
  - {do: produce jobs, input: second, in: *writable}
  - {do: JOIN classic classic jobs, has: '^second\n$', in: *writable}
  - {do: JOIN consumer consumer jobs, has: '^second\n$', in: *writable}
  - {do: JOIN share share jobs, has: '^second\n$', in: *writable}
  - {do: produce masked, input: '{"n": 0}', fails: true, has: positive, in: *writable}
  - {do: produce masked, input: *private, in: *writable}
  - {do: RECORDS masked, has: "(bc482d908cafd9707fe96b5c7c36903a63889319f699bae0.*){2}", in: *writable}
  - {do: produce upsert2 -k c, input: '{"id": 5}', in: *writable}
  - {do: produce upsert3 -k c, input: '{"id": 5}', in: *writable}
  - {do: produce events, input: '{"id": 3}', in: *writable}
  - {do: sql 'select id from upsert2 order by 1' -o csv, has: '^id\n4\n5\n$', in: *writable}
  - {do: sql 'select id from upsert3 order by 1' -o csv, has: '^id\n4\n5\n$', in: *writable}
  - {do: sql 'select id from events order by 1' -o csv, has: '^id\n1\n2\n3\n$', in: *writable}
  - {do: verify raw, in: *writable}
  - {do: topic mount unmounted, in: *writable}
  - {do: RECORDS unmounted, has: was unmounted, in: *writable}
  - {do: topic restore deleted, in: directory}
  - {do: RECORDS deleted, has: was deleted, in: directory}
  - {do: topic restore jobs --at $TIME --as past, in: directory}
  - {do: RECORDS past, has: ^1 records.*first, in: directory}
  - {do: RECORDS transformed, has: ^2 records.*first-seen.*second-seen, in: *writable}
  - {do: bucket check --read-all --config node-1.yaml, in: replica}

# What docs/formats lists and the data may lack, with the reason.
absent:
  folders.gob: only a broker that gives engines access to files writes it, and a build ignores one that it cannot decode
  TWPR: &sent only sent between brokers; has golden bytes
  TWRS: *sent
  TWCP: *sent
  TWCF: &brief exists only while an operation runs
  arriving/: *brief
  copying/: *brief
  promote/: *brief
  recover.json: *brief
  restore.json: *brief
  <tenant>/<cluster>/origins/<topic id>: *brief
  deleting/<topic>~<topic id>: *brief
  unmounting/<topic>~<topic id>: *brief
  cache/: &cache may be deleted when the broker is down
  checked.json: *cache
  behind.json: *cache
  keys/: *cache
  transforms/: *cache
  writers.json: *cache
  controller g: &several needs several brokers
  join.json: *several
  handover/replica-<cluster id>: *several
  stop.json: &replaced only a broker that was replaced has it
  failback-N/: *replaced
  rehearsal/: only a rehearsed restore has it
  <topic>~<topic id>/left-out: &partial needs a restore of chosen topics, or to a past time
  <topic>~<topic id>/begins-empty: *partial
  TWJC: needs a full shared journal file; broker/log/shared keeps a directory of its own
  TWpg: &page needs more than 512 segments in one partition; has golden bytes
  <base 20>-<last 20>-<epoch 10>-<writer>.page: *page
  controller o: the keys are taken from the bucket, which has no tokens; the question LOGIN shows that the directory has one
