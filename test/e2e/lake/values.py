"""Every engine reads every value of every type, while the topics are written.

    three schema versions -> compare -> merge files -> compare -> delete rows -> compare -> merge files -> compare
                                                                         and last, compare the earlier snapshots again
"""
import collections

from confluent_kafka.schema_registry import SchemaRegistryClient

import records
from cluster import BROKER, REGISTRY, Topic, load, optimize, tidewater, wait_for
from compare import differences, wrong_rows
from control import COLUMNS, Control
from limits import LIMITS
from maintenance import delete_rows

RECORDS_PER_SECOND = 0.5  # on each topic; every comparison reads all of them
BURST = 24  # records for one commit; the longest list of values has 8, and three versions take turns

BY_REGISTRY = {"mode": "value_schema_id_prefix"}
FORMATS = {
    "avro": (records.avro(records.AVRO), BY_REGISTRY | {"time.type": "long"}),
    "protobuf": (records.protobuf, BY_REGISTRY),
    "json_registry": (records.json_by_registry, BY_REGISTRY | {"time.type": "string"}),
    "json_topic": (records.json_by_topic, {"mode": "json", "json.schema": records.json_schema(1), "time.type": "string"}),
    "times": (records.avro(records.TIMES), BY_REGISTRY),
}


class TypedTopic(Topic):
    """A topic whose schema changes. The broker merges its files only on command, so that "before" is before.

    Most commits come from loading the table. Those of a short lag would only add files, which make Spark and Trino slow.
    """

    def __init__(self, name, registry):
        encoder, properties = FORMATS[name]
        self.by_registry = properties["mode"] != "json"
        registry.set_compatibility(f"{name}-value", level="NONE")
        self.versions = {v: encoder(registry, name, v) for v in records.VERSIONS}
        self.in_use = [1]
        super().__init__(name, properties | {"compaction": "false", "target.lag.ms": 60_000}, self.encode_in_turn, RECORDS_PER_SECOND)

    def encode_in_turn(self, n):
        return self.versions[self.in_use[n % len(self.in_use)]](n // len(self.in_use))

    def change_schema(self, version):
        with self.lock:
            if self.by_registry:  # producers with older versions go on
                self.in_use.append(version)
                return
            # In mode json a record is read by the schema that the topic has at that time.
            before = self.state().table.schema()
            tidewater("topic", "alter", "-b", BROKER, self.name, "--set", "tidewater.iceberg.json.schema=" + records.json_schema(version))
            wait_for(f"new columns of {self.name}", lambda: load(self.name).schema() != before)
            self.in_use = [version]


class Comparison:
    """Compares tables in all engines, and collects faults and the limits that applied."""

    def __init__(self, engines):
        self.engines, self.faults, self.seen = engines, [], set()

    def read(self, engine, topic, snapshot, columns):
        """Returns the rows and the columns that the engine can read, or no rows if a limit keeps it from the table."""
        left_out = set()
        while True:
            chosen = [c for c in columns if c not in left_out]
            try:
                return self.engines[engine].read(topic, snapshot, chosen if left_out else None), left_out
            except Exception as e:
                limit = next((l for l in LIMITS if l.engine == engine and l.error and l.error in str(e)
                              and (not l.columns or set(l.columns) & set(chosen))), None)
                if not limit:
                    raise
            self.seen.add(limit)
            if not limit.columns:
                return None, left_out
            left_out |= set(limit.columns) & set(chosen)

    def table(self, engine, topic, state, past, tally):
        """Compares one table in one engine, and returns the faults."""
        snapshot, schema = state.table.current_snapshot(), state.table.schema()
        if past:
            schema = state.table.schemas()[snapshot.schema_id]
        rows, left_out = self.read(engine, topic.name, snapshot.snapshot_id if past else None, [f.name for f in schema.fields])
        if rows is None:
            tally["tables that it cannot read"] += 1
            return []
        acked = topic.acked()
        keys = [(row["kafka_partition"], row["kafka_offset"]) for row in rows]
        faults = wrong_rows(keys, state, acked, exact=past)
        tally.update({"tables": 1, "rows": len(rows), "values": len(rows) * (len(schema.fields) - len(left_out)),
                      "columns that it cannot read": len(left_out)})
        first = {}  # one difference for each column is enough
        for key, row in zip(keys, rows):
            if key not in acked:
                continue
            want = acked[key] | dict.fromkeys(left_out)
            for d in differences("", schema.as_struct(), want, row | dict.fromkeys(left_out)):
                limit = next((l for l in LIMITS if l.engine == engine and l.value and l.value(d)
                              and (state.deleted or not l.only_with_deletes)), None)
                if limit:
                    self.seen.add(limit)
                    tally["values that it changes"] += 1
                else:
                    first.setdefault(d.path, f"row {key}: {d}")
        return faults + list(first.values())

    def stage(self, title, topics, past=None):
        """Compares all tables in all engines: as they are now, or by time travel to the states in past."""
        print(f"\n{title}", flush=True)
        states = past or {topic.name: topic.state() for topic in topics}
        for engine in self.engines:
            tally, faults = collections.Counter(), []
            for topic in topics:
                try:
                    found = self.table(engine, topic, states[topic.name], bool(past), tally)
                except Exception as e:
                    found = [f"{type(e).__name__}: {str(e):.600}"]
                faults += [f"{topic.name}: {fault}" for fault in found]
            limited = "; ".join(f"{what}: {n}" for what, n in tally.items() if " that " in what and n)
            verdict = "DIFFERS" if faults else "agrees" if tally["tables"] else "not read"
            print(f"  {engine:10}  {verdict:8} {tally['tables']} tables {tally['rows']:5} rows {tally['values']:7} values  {limited}".rstrip(), flush=True)
            for fault in faults:
                print(f"      {fault}", flush=True)
            self.faults += faults


def tag(topics, name):
    """Returns the state of each table, and keeps its snapshot from expiring."""
    states = {topic.name: topic.state() for topic in topics}
    for table, state in states.items():
        load(table).manage_snapshots().create_tag(state.table.current_snapshot().snapshot_id, name).commit()
    return states


def commit_bursts(topics):
    """Adds at least two small files to each table."""
    for _ in range(2):
        for topic in topics:
            topic.write(BURST)
        for topic in topics:
            topic.state()


def merge(topics):
    replaced = {topic.name: optimize(topic.name) for topic in topics}
    print(f"\ntidewater table optimize replaced files: {', '.join(f'{n} of {name}' for name, n in replaced.items())}")
    assert all(n >= 2 for n in replaced.values()), "a table had nothing to merge"


def prove_limits(engines, duckdb):
    """Prints the limits of the engines. Returns a fault for each that tables of another writer do not show."""
    limits = [limit for limit in LIMITS if limit.engine in engines]
    if not limits:
        return []
    comparison = Comparison({limit.engine: engines[limit.engine] for limit in limits})
    tables = [Control(name, duckdb) for name in COLUMNS]
    comparison.stage("Control: tables that DuckDB wrote", tables)
    comparison.stage("Control: time travel", tables, {table.name: table.state() for table in tables})
    print("\nLimits of the engines. They explain all that an engine cannot read or changes above.")
    for limit in limits:
        print(f"  {limit.engine:10}  {limit.what}{'' if limit in comparison.seen else ' (NOT SEEN in the control tables)'}")
    return comparison.faults + [limit.what for limit in limits if limit not in comparison.seen]


def run(engines, deleters):
    """Returns the faults."""
    registry = SchemaRegistryClient({"url": REGISTRY})
    topics = [TypedTopic(name, registry) for name in FORMATS]
    comparison, past = Comparison(engines), {}
    try:
        commit_bursts(topics)
        past["the first schema"] = tag(topics, "first")
        for version in records.VERSIONS[1:]:
            for topic in topics:
                topic.change_schema(version)
            commit_bursts(topics)
        past["the small files"] = tag(topics, "small")
        comparison.stage("Three schema versions, before compaction", topics)

        merge(topics)
        for topic in topics:
            topic.verify()
        print("tidewater verify: logs and tables agree")
        comparison.stage("After compaction", topics)

        commit_bursts(topics)
        print()
        for i, (name, engine) in enumerate(deleters.items()):
            # Spark cannot open the table with times.
            count = sum(delete_rows(engine, topic, i) for topic in topics if (name, topic.name) != ("Spark", "times"))
            print(f"{name} deleted {count} rows")
        past["the deletes"] = tag(topics, "deleted")
        comparison.stage("After deletes", topics)

        commit_bursts(topics)
        merge(topics)
        comparison.stage("After deletes and another compaction", topics)
        for title, states in past.items():
            comparison.stage(f"Time travel to {title}", topics, states)
    finally:
        for topic in topics:
            topic.stop()
    return comparison.faults + prove_limits(engines, deleters["DuckDB"])
