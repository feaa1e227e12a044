package topicconfig

import (
	"slices"
	"strconv"
	"strings"
	"time"
)

// Properties of tables that other packages name.
const (
	TargetLag       = "tidewater.iceberg.target.lag.ms"
	LoadLag         = "tidewater.iceberg.load.lag.ms"
	AllowIncomplete = "tidewater.iceberg.allow.incomplete"
)

func tidewaterProperties() []Definition {
	return append(slices.Concat(icebergProperties(), substituteProperties(), catalogProperties()),
		text("the address of a bucket with a prefix, as s3://bucket/prefix", func(v string) bool { return !strings.ContainsAny(v, " \t\n") },
			func(s *Settings, v string) { s.ReadReplica = v }).
			named("tidewater.readreplica", "", Medium,
				"The bucket of the cluster whose topic this one copies. Only 'tidewater replica' sets it.").
			alias("redpanda.remote.readreplica"),
		boolean(func(s *Settings, b bool) { s.RemoteDelete = b }).named("tidewater.remote.delete", "true", Low,
			"Whether deleting the topic deletes its objects from the bucket, after the grace period.").
			alias("redpanda.remote.delete"),
		boolean(func(s *Settings, b bool) { s.TrustedProducers = b }).named("tidewater.trusted.producers", "false", Low,
			"Whether the broker appends batches without a look at their records, which saves CPU time. "+
				"A batch that a faulty client compressed or encoded wrongly then stops all consumers of its partition.",
			same("tidewater.trusted.producers")),
		boolean(func(s *Settings, b bool) { s.WriteCaching = b }).named("write.caching", "false", Medium,
			"Whether the broker answers acks=all when a majority of replicas has the records in memory, and not yet on disk. "+
				"Consumers, the bucket and the table still get only records that a majority has on disk. "+
				"If replicas lose their memory in that moment (power failure, crash), acked records can be lost.",
			same("write.caching")).
			alias("tidewater.write.caching"),
	)
}

func icebergProperties() []Definition {
	return []Definition{
		modeProperty(),
		text("a JSON Schema (an object), or no value", func(v string) bool { return v == "" || jsonObject(v) },
			func(s *Settings, v string) { s.Iceberg.JSONSchema = v }).
			named("tidewater.iceberg.json.schema", "", Medium,
				"The JSON Schema of the topic's values, for mode json. In mode auto, it fixes the types of the fields that it names."),
		boolean(func(s *Settings, b bool) { s.Iceberg.Registry = b }).named(TableRegistry, "true", Low,
			"Whether mode auto reads values that name a schema of the registry. If not, they are dead letters. "+
				"The broker sets it to false if a user who may not read the topic _schemas sets the mode, and back if one who may does."),
		boolean(func(s *Settings, b bool) { s.Iceberg.KeyFields = b }).named(TableKeyFields, "false", Low,
			"Whether mode auto also reads keys that are JSON objects or have a schema. Their fields become the struct column kafka_key_fields, "+
				"which is null for other keys and in older rows. kafka_key always has the bytes."),
		oneOf([]string{string(UpsertNone), string(UpsertKey), string(UpsertDebezium)}, func(s *Settings, v string) { s.Iceberg.Upsert = Upsert(v) }).
			named(TableUpsert, string(UpsertNone), High,
				"Whether the table has one row per key. none: each record adds a row. key: a record replaces the row of its key, and a tombstone deletes it. "+
					"debezium: the values are Debezium's events, and the table follows their source table. "+
					"A change renames the table, and the topic gets a new one from its log."),
		oneOf([]string{"2", "3"}, func(s *Settings, v string) { s.Iceberg.FormatVersion, _ = strconv.Atoi(v) }).
			named(TableFormatVersion, "2", Medium,
				"The Iceberg format version of the table. 2 deletes rows with position delete files, and 3 with deletion vectors. "+
					"3 upgrades an existing table, which cannot be undone."),
		text(namespaceAllowed, func(v string) bool { return checkColumn(v) == nil },
			func(s *Settings, v string) { s.Iceberg.Namespace = v }).
			named("tidewater.iceberg.namespace", "topics", Medium,
				"The catalog's namespace for the table. The table has the topic's name, with underscores instead of dots."),
		text("columns and transforms, as in: hour(kafka_timestamp), bucket(16, kafka_key)",
			func(v string) bool { _, err := ParsePartitionSpec(v); return err == nil },
			func(s *Settings, v string) { s.Iceberg.Partition, _ = ParsePartitionSpec(v) }).
			named("tidewater.iceberg.partition.spec", "", Medium,
				"How the table is partitioned: a comma-separated list of columns or of identity, year, month, day, hour (column), "+
					"bucket, truncate (number, column). An empty value means no partitioning. "+
					"A change applies to new files.").
			alias("redpanda.iceberg.partition.spec"),
		millis(targetLagMsMin, func(s *Settings, d time.Duration) { s.Iceberg.TargetLag = d }).
			named(TargetLag, "900000", Medium,
				"How far a table without readers may be behind the log, in milliseconds. A load through the cluster's catalog commits at once. "+
					"Set it for readers of a read replica or of the bucket. The default is 60000 on a broker that serves no catalog, "+
					"and in an external catalog. It is 300000 for a published table.", same(TargetLag)).
			alias("redpanda.iceberg.target.lag.ms"),
		millis(0, func(s *Settings, d time.Duration) { s.Iceberg.LoadLag = d }).
			named(LoadLag, "0", Medium,
				"How old the table may be before a load causes a commit, in milliseconds. Raise it for engines that poll all tables.", same(LoadLag)),
		boolean(func(s *Settings, b bool) { s.Iceberg.AllowIncomplete = b }).named(AllowIncomplete, "false", Low,
			"Whether operations continue although the table fails to commit the records that wait for it. Queries then get the table as it is. "+
				"The topic or its records can be deleted, the topic unmounted, and the table switched off."),
		millis(Unlimited, func(s *Settings, d time.Duration) { s.Iceberg.MaxLag = d }).
			named("tidewater.iceberg.max.lag.ms", "300000", Medium,
				"If the table needs longer than this to catch up with the log, producers are slowed to the rate of the table. "+
					"A table that has stopped slows no producer. -1 never slows producers."),
		oneOf([]string{"dlq_table", "drop", "fail"}, func(s *Settings, v string) { s.Iceberg.Invalid = InvalidAction(v) }).
			named("tidewater.iceberg.invalid.record.action", "dlq_table", Medium,
				"What happens to a record that does not fit the table. dlq_table: it goes to the dead-letter table. "+
					"drop: it is in no table. fail: the table stops.").
			alias("redpanda.iceberg.invalid.record.action"),
		boolean(func(s *Settings, b bool) { s.Iceberg.DeleteTable = b }).named("tidewater.iceberg.delete", "false", Medium,
			"Whether deleting the topic deletes its table and the files of the table, after --delete-grace.").alias("redpanda.iceberg.delete"),
		boolean(func(s *Settings, b bool) { s.Iceberg.Compaction = b }).named("tidewater.iceberg.compaction", "true", Medium,
			"Whether the broker merges small data files of the table into larger ones. "+
				"An engine's DELETE or UPDATE fails if one of its files is merged while it runs. Turn it off for long ones."),
	}
}

// substituteProperties choose other columns for the types that some engines lack.
func substituteProperties() []Definition {
	return []Definition{
		oneOf([]string{string(TimeAsTime), string(TimeAsString), string(TimeAsLong)}, func(s *Settings, v string) { s.Iceberg.TimeType = TimeType(v) }).
			named("tidewater.iceberg.time.type", "time", Low,
				"The type of the table's columns for times of the day. Spark cannot read tables with columns of type time: "+
					"string stores hh:mm:ss with a fraction as needed, long stores microseconds since midnight."),
		oneOf([]string{"uuid", "string"}, func(s *Settings, v string) { s.Iceberg.UUIDAsString = v == "string" }).
			named(TableUUIDType, "uuid", Low,
				"The type of the table's columns for UUIDs. Databricks has no type uuid: string stores their text, in lower case."),
		oneOf([]string{"fixed", "binary"}, func(s *Settings, v string) { s.Iceberg.FixedAsBinary = v == "binary" }).
			named(TableFixedType, "fixed", Low,
				"The type of the table's columns for Avro's fixed. Databricks has no such type: binary stores the same bytes."),
	}
}

// targetLagMsMin keeps a table from making more snapshots than engines can read.
const targetLagMsMin = 100
