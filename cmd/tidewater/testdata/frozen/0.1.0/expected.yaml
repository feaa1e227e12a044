# Written by `make freeze`.
questions:
    - do: RECORDS tiered
      answer: |
        6 records
        0/001 1798894250180 [{"name" "value"}] "key" `plain`
        0/002 1798894250667 [] "" `gzip gzip gzip gzip gzip gzip gzip gzip gzip gzip gzip gzip gzip gzip gzip`
        0/005 1798894252237 [] "" `committed`
        1/000 1798894251620 [] "" `snappy snappy snappy snappy snappy snappy snappy snappy snappy snappy`
        1/001 1798894252093 [] "" `lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4`
        1/002 1798894274620 [] "" `zstd zstd zstd zstd zstd zstd zstd zstd zstd zstd zstd zstd zstd zstd zstd`
    - do: RECORDS tiered uncommitted
      answer: |
        7 records
        0/001 1798894250180 [{"name" "value"}] "key" `plain`
        0/002 1798894250667 [] "" `gzip gzip gzip gzip gzip gzip gzip gzip gzip gzip gzip gzip gzip gzip gzip`
        0/003 1798894252188 [] "" `aborted`
        0/005 1798894252237 [] "" `committed`
        1/000 1798894251620 [] "" `snappy snappy snappy snappy snappy snappy snappy snappy snappy snappy`
        1/001 1798894252093 [] "" `lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4`
        1/002 1798894274620 [] "" `zstd zstd zstd zstd zstd zstd zstd zstd zstd zstd zstd zstd zstd zstd zstd`
    - do: RECORDS pending uncommitted
      answer: |
        2 records
        0/000 1798894307483 [] "" `committed`
        0/002 1798894307514 [] "" `open`
    - do: RECORDS local
      in: directory
      answer: |
        2 records
        0/002 1798894275743 [] "" `committed`
        0/004 1798894307074 [] "" `in the journal`
    - do: RECORDS large
      in: directory
      answer: |
        30 records
        0/000 1798894275030 [] "" `500000 bytes 0071c4a7e7200b57`
        0/001 1798894275095 [] "" `500000 bytes 2efbdf95c3b2b788`
        0/002 1798894275106 [] "" `500000 bytes 38a0208cb774f843`
        0/003 1798894275111 [] "" `500000 bytes b9e85c3e6d812157`
        0/004 1798894275114 [] "" `500000 bytes cd6b76b9a5a3c623`
        0/005 1798894275117 [] "" `500000 bytes 9254d1ce4698c4e9`
        0/006 1798894275121 [] "" `500000 bytes 62e8eb8b3d70fd88`
        0/007 1798894275126 [] "" `500000 bytes 1f9bfec1eae47136`
        0/008 1798894275133 [] "" `500000 bytes a8d0ae1e048f6998`
        0/009 1798894275137 [] "" `500000 bytes 5ec868083b6826bb`
        0/010 1798894275142 [] "" `500000 bytes 4b365800bb4b36ba`
        0/011 1798894275147 [] "" `500000 bytes cacef696bd9074b8`
        0/012 1798894275153 [] "" `500000 bytes 689607806b6118e2`
        0/013 1798894275157 [] "" `500000 bytes a793b20e36200a5f`
        0/014 1798894275173 [] "" `500000 bytes 34d809a32cc55860`
        0/015 1798894275178 [] "" `500000 bytes 55ad8da91b524b83`
        0/016 1798894275188 [] "" `500000 bytes e58edbbc0a6eecab`
        0/017 1798894275197 [] "" `500000 bytes af17a2e903937744`
        0/018 1798894275201 [] "" `500000 bytes bbe08693b004ec7b`
        0/019 1798894275205 [] "" `500000 bytes 9f02bb8f37193389`
        0/020 1798894275210 [] "" `500000 bytes a2b3f77073564130`
        0/021 1798894275214 [] "" `500000 bytes 659ff66afee1aeb2`
        0/022 1798894275229 [] "" `500000 bytes db833440d2bddcf4`
        0/023 1798894275232 [] "" `500000 bytes c7adf6280412b3f9`
        0/024 1798894275236 [] "" `500000 bytes 43c781823f147e1e`
        0/025 1798894275239 [] "" `500000 bytes cd77859bbdee710e`
        0/026 1798894275243 [] "" `500000 bytes 0071c4a7e7200b57`
        0/027 1798894275247 [] "" `500000 bytes 2efbdf95c3b2b788`
        0/028 1798894275253 [] "" `500000 bytes 38a0208cb774f843`
        0/029 1798894275259 [] "" `500000 bytes b9e85c3e6d812157`
    - do: RECORDS compacted
      in: directory
      answer: |
        2 records
        0/001 1798894276816 [] "b" `only`
        0/002 1798894276816 [] "a" `new`
    - do: RECORDS compacted-tiered
      answer: |
        2 records
        0/001 1798894277279 [] "b" `only`
        0/002 1798894277279 [] "a" `new`
    - do: RECORDS mounted
      answer: |
        1 records
        0/000 1798894293155 [] "" `{"id": 1}`
    - do: RECORDS mirrored
      answer: |
        3 records
        0/000 1798894248078 [] "" `record 0`
        0/001 1798894248078 [] "" `record 1`
        0/002 1798894248078 [] "" `record 2`
    - do: RECORDS masked
      answer: |
        1 records
        0/000 1798894297494 [] "" `{"n": 1, "email": "bc482d908cafd9707fe96b5c7c36903a63889319f699bae0"}`
    - do: RECORDS transformed
      answer: |
        1 records
        0/000 1798894298582 [] "" `first-seen`
    - do: PROPERTIES tiered local compacted compacted-tiered raw typed fixed upsert3 masked
      in: directory restore
      answer: |
        compacted cleanup.policy=compact
        compacted max.compaction.lag.ms=1000
        compacted remote.storage.enable=false
        compacted segment.ms=1000
        compacted-tiered cleanup.policy=compact
        compacted-tiered max.compaction.lag.ms=1000
        compacted-tiered remote.storage.enable=true
        compacted-tiered segment.ms=1000
        fixed remote.storage.enable=true
        fixed tidewater.iceberg.json.schema={"type": "object", "properties": {"id": {"type": "integer"}}}
        fixed tidewater.iceberg.mode=json
        local message.timestamp.type=LogAppendTime
        local remote.storage.enable=false
        masked remote.storage.enable=true
        masked tidewater.policy.hash.key=af6cb8bcfa8e73e2
        masked tidewater.policy.masks=email: hash; card: remove
        masked tidewater.policy.rules=positive: value.n > 0
        raw remote.storage.enable=true
        raw tidewater.iceberg.mode=key_value
        raw tidewater.iceberg.partition.spec=bucket(2, kafka_key)
        tiered local.retention.ms=1
        tiered remote.storage.enable=true
        tiered segment.ms=1000
        typed confluent.value.schema.validation=true
        typed remote.storage.enable=true
        typed tidewater.iceberg.mode=value_schema_id_prefix
        upsert3 remote.storage.enable=true
        upsert3 retention.ms=-1
        upsert3 tidewater.iceberg.compaction=false
        upsert3 tidewater.iceberg.format.version=3
        upsert3 tidewater.iceberg.mode=auto
        upsert3 tidewater.iceberg.upsert=key
    - do: KAFKA Metadata
      input: '{"Topics": [{"Topic": "tiered"}]}'
      in: directory restore
      fields: ClusterID TopicID
      answer: |
        ClusterID=85_jiNZOq2SwmrkRS9TVeQ
        TopicID=[208 76 111 214 237 114 68 122 159 54 26 158 88 129 254 221]
    - do: RECORDS tiered as-ana
      answer: |
        6 records
        0/001 1798894250180 [{"name" "value"}] "key" `plain`
        0/002 1798894250667 [] "" `gzip gzip gzip gzip gzip gzip gzip gzip gzip gzip gzip gzip gzip gzip gzip`
        0/005 1798894252237 [] "" `committed`
        1/000 1798894251620 [] "" `snappy snappy snappy snappy snappy snappy snappy snappy snappy snappy`
        1/001 1798894252093 [] "" `lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4 lz4`
        1/002 1798894274620 [] "" `zstd zstd zstd zstd zstd zstd zstd zstd zstd zstd zstd zstd zstd zstd zstd`
    - do: LOGIN rO_GMeVZT-CATxy5wrbo7g YkZVz+JaXAx8zw+nSdM3tTiZY4VRFki9KMBhHgBfOT5G8IXOFcSZIhnrsyIwW8P4kLEsXgH5bQpxMC1dSHK/NQ==
      in: directory
      answer: accepted
    - do: KAFKA DescribeACLs
      input: '{"ResourceType": "ANY", "ResourcePatternType": "ANY", "Operation": "ANY", "PermissionType": "ANY"}'
      in: directory restore
      fields: ResourceType ResourceName ResourcePatternType Principal Host Operation PermissionType
      answer: |
        Principal=Group:data Host=* Operation=ALL PermissionType=ALLOW
        Principal=Role:analysts Host=* Operation=ALL PermissionType=ALLOW
        Principal=Role:analysts Host=* Operation=ALL PermissionType=DENY
        Principal=User:ana Host=* Operation=ALL PermissionType=ALLOW
        Principal=User:ana Host=* Operation=READ PermissionType=ALLOW
        Principal=User:ana Host=* Operation=READ PermissionType=ALLOW
        Principal=User:ana Host=* Operation=READ PermissionType=ALLOW
        Principal=User:copied Host=* Operation=READ PermissionType=ALLOW
        ResourceType=GROUP ResourceName=ana. ResourcePatternType=PREFIXED
        ResourceType=TOPIC ResourceName=masked ResourcePatternType=LITERAL
        ResourceType=TOPIC ResourceName=mirrored ResourcePatternType=LITERAL
        ResourceType=TOPIC ResourceName=tiered ResourcePatternType=LITERAL
        ResourceType=USER ResourceName=Role:analysts ResourcePatternType=LITERAL
    - do: role list -o json
      in: directory restore
      fields: role members
      answer: |
        role=analysts members=2
    - do: KAFKA DescribeClientQuotas
      in: directory restore
      fields: Type Name Key Value
      answer: |
        Key=connection_creation_rate Value=100
        Key=producer_byte_rate Value=10485760
        Type=ip Name=192.0.2.1
        Type=user Name=ana
    - do: KAFKA DescribeConfigs
      input: '{"Resources": [{"ResourceType": "BROKER", "ConfigNames": ["message.max.bytes"]}, {"ResourceType": "GROUP_CONFIG", "ResourceName": "share", "ConfigNames": ["share.auto.offset.reset"]}]}'
      in: directory restore
      fields: Name Value
      answer: |
        Name=message.max.bytes Value=2000000
        Name=share.auto.offset.reset Value=earliest
    - do: audit --since all --action topic.delete --format json
      in: directory restore
      fields: time principal action resource outcome
      answer: |
        time=2027-01-02T12:51:45.809Z principal=User:admin action=topic.delete resource=map[name:deleted type:topic] outcome=success
        time=2027-01-02T12:51:45.809Z principal=User:admin action=topic.delete resource=map[name:kept type:topic] outcome=success
        time=2027-01-02T12:51:45.809Z principal=User:admin action=topic.delete resource=map[name:purged type:topic] outcome=success
    - do: KAFKA ListGroups
      in: directory restore
      fields: Group GroupType
      answer: |
        Group=__transform.append.9bdb3d88c7b5f050 GroupType=classic
        Group=classic GroupType=classic
        Group=consumer GroupType=consumer
        Group=copied GroupType=classic
        Group=share GroupType=share
        Group=streams GroupType=streams
    - do: KAFKA OffsetFetch
      input: '{"Groups": [{"Group": "classic", "MemberEpoch": -1}, {"Group": "consumer", "MemberEpoch": -1}, {"Group": "streams", "MemberEpoch": -1}, {"Group": "copied", "MemberEpoch": -1}]}'
      fields: Partition Offset
      answer: |
        Partition=0 Offset=1
        Partition=0 Offset=1
        Partition=0 Offset=1
        Partition=0 Offset=2
    - do: KAFKA DescribeShareGroupOffsets
      input: '{"Groups": [{"GroupID": "share"}]}'
      in: directory restore
      fields: Topic StartOffset
      answer: |
        StartOffset=1
        Topic=jobs
    - do: GET registry/schemas?deleted=true
      fields: subject version id schema
      answer: |
        subject=json version=1 id=100003 schema={"type":"object"}
        subject=proto version=1 id=100002 schema=syntax = "proto3";

        message M {
          int64 id = 1;
        }

        subject=typed-value version=1 id=100001 schema={"type":"record","name":"Order","fields":[{"name":"id","type":"long"}]}
    - do: GET registry/subjects
      answer: '["proto","typed-value"]'
    - do: GET registry/config/typed-value
      fields: compatibilityLevel
      answer: |
        compatibilityLevel=FULL
    - do: sql 'select kafka_offset, kafka_key from raw order by 1' -o csv
      answer: |
        kafka_offset,kafka_key
        0,a
        1,b
    - do: sql 'select id from typed' -o csv
      answer: |
        id
        1
    - do: sql 'select id from fixed' -o csv
      answer: |
        id
        1
    - do: sql 'select kafka_offset from fixed__dlq' -o csv
      answer: |
        kafka_offset
        1
    - do: sql 'select id, user.name from events order by 1' -o csv
      answer: |
        id,user.name
        1,
        2,ana
    - do: sql 'select id from upsert2 order by 1' -o csv
      answer: |
        id
        3
        4
    - do: sql 'select id from upsert3 order by 1' -o csv
      answer: |
        id
        3
        4
    - do: sql 'select name from changes' -o csv
      answer: |
        name
        new
    - do: sql 'select id from kept' -o csv
      answer: |
        id
        1
    - do: sql 'select id from mounted' -o csv
      answer: |
        id
        1
    - do: GET catalog/v1/namespaces/own%1Fnested
      fields: comment
      answer: |
        comment=kept
    - do: GET catalog/v1/namespaces/own/tables/made
      fields: table-uuid name
      answer: |
        name=n
        table-uuid=6b45a6d5-6e0c-419d-b83b-4cac5160756d
    - do: GET catalog/v1/namespaces/own/views/seen
      fields: view-uuid sql
      answer: |
        sql=select id from events
        view-uuid=f3d6e358-2a81-4c5b-8ecf-041fb66185f8
    - do: link list -o json
      in: directory restore
      fields: link source paused
      answer: |
        link=old source=127.221.27.1:9092 paused=true
then:
    - do: RECORDS masked as-ana
      has: TOPIC_AUTHORIZATION_FAILED
      fails: true
    - do: TRANSACTION third commit pending
      input: later
      in: directory restore
    - do: RECORDS pending
      in: directory restore
      has: ^2 records.*committed.*later
    - do: produce jobs
      input: second
      in: directory restore
    - do: JOIN classic classic jobs
      in: directory restore
      has: ^second\n$
    - do: JOIN consumer consumer jobs
      in: directory restore
      has: ^second\n$
    - do: JOIN share share jobs
      in: directory restore
      has: ^second\n$
    - do: produce masked
      input: '{"n": 0}'
      in: directory restore
      has: positive
      fails: true
    - do: produce masked
      input: '{"n": 1, "email": "ana@shop.example", "card": "1234"}'
      in: directory restore
    - do: RECORDS masked
      in: directory restore
      has: (bc482d908cafd9707fe96b5c7c36903a63889319f699bae0.*){2}
    - do: produce upsert2 -k c
      input: '{"id": 5}'
      in: directory restore
    - do: produce upsert3 -k c
      input: '{"id": 5}'
      in: directory restore
    - do: produce events
      input: '{"id": 3}'
      in: directory restore
    - do: sql 'select id from upsert2 order by 1' -o csv
      in: directory restore
      has: ^id\n4\n5\n$
    - do: sql 'select id from upsert3 order by 1' -o csv
      in: directory restore
      has: ^id\n4\n5\n$
    - do: sql 'select id from events order by 1' -o csv
      in: directory restore
      has: ^id\n1\n2\n3\n$
    - do: verify raw
      in: directory restore
    - do: topic mount unmounted
      in: directory restore
    - do: RECORDS unmounted
      in: directory restore
      has: was unmounted
    - do: topic restore deleted
      in: directory
    - do: RECORDS deleted
      in: directory
      has: was deleted
    - do: topic restore jobs --at 2027-01-02T12:51:52Z --as past
      in: directory
    - do: RECORDS past
      in: directory
      has: ^1 records.*first
    - do: RECORDS transformed
      in: directory restore
      has: ^2 records.*first-seen.*second-seen
    - do: bucket check --read-all --config node-1.yaml
      in: replica
