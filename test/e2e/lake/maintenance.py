"""Spark and Trino maintain a table while its topic is written and the broker merges its files. No row is lost or doubled."""
import datetime as dt
import time

from cluster import BROKER, Topic, load, optimize, tidewater, wait_for
from compare import differences, wrong_rows

TRIES_MAX = 10
SHORT_LAG_MS, DEFAULT_LAG_MS = 500, 5000
# An engine reports with these words that the broker committed first, or merged a file or manifest that the statement needs.
CONFLICTS = ("Missing required files to delete", "missing data files", "Deleted manifest", "CommitFailedException")


def retried(engine, statement, on_conflict=lambda: None):
    """Runs a statement, again after each conflict with the broker. Returns its rows and the number of conflicts."""
    for conflicts in range(TRIES_MAX):
        try:
            return engine.sql(statement), conflicts
        except Exception as e:
            if conflicts == TRIES_MAX - 1 or not any(words in str(e) for words in CONFLICTS):
                raise RuntimeError(f"{statement}, after {conflicts} conflicts: {str(e):.1000}") from None
        on_conflict()


def delete_rows(engine, topic, remainder):
    """Deletes every 11th row of those that the table has now, and returns how many these are."""
    keys = topic.state().keys
    end = min(max(o for p, o in keys if p == partition) for partition in {p for p, _ in keys})
    retried(engine, f"DELETE FROM tidewater.topics.{topic.name} WHERE kafka_offset % 11 = {remainder} AND kafka_offset < {end}")
    gone = {(p, o) for p, o in keys if o % 11 == remainder and o < end}
    assert gone, "no row to delete"
    topic.deleted |= gone
    return len(gone)


class Maintained(Topic):
    """A topic with so many commits that the broker merges its files several times a minute."""

    def __init__(self, name, engine):
        self.engine, self.merges = engine, set()
        super().__init__(name, {"mode": "key_value", "target.lag.ms": SHORT_LAG_MS}, lambda n: (b"value %d" % n, {"kafka_value": b"value %d" % n}), 20)

    def set_lag(self, ms):
        tidewater("topic", "alter", "-b", BROKER, self.name, "--set", f"tidewater.iceberg.target.lag.ms={ms}")

    def count_merges(self):
        """Returns how many merges of the broker were seen so far."""
        self.merges |= {s.snapshot_id for s in load(self.name).snapshots() if s.summary.operation.value == "replace" and s.summary["tidewater.seq"]}
        return len(self.merges)

    def wait_for_merge(self):
        before = self.count_merges()
        wait_for("a merge by the broker", lambda: time.sleep(0.5) or self.count_merges() > before)

    def check(self, after):
        state = self.state()
        rows = self.engine.read(self.name, None, None)
        acked, keys = self.acked(), [(row["kafka_partition"], row["kafka_offset"]) for row in rows]
        faults = wrong_rows(keys, state, acked, exact=False)
        faults = faults or [str(d) for key, row in zip(keys, rows) for d in differences("", state.table.schema().as_struct(), acked[key], row)]
        assert not faults, f"after {after}: {faults[:5]}"
        if not self.deleted:  # verify reports deleted rows as missing
            self.verify()
        self.count_merges()
        print(f"  {after}: {len(rows)} rows, each once{'' if self.deleted else '; verify agrees'}", flush=True)

    def maintain(self, title, statement, effect):
        """Runs a statement and checks the table. effect returns how many files or manifests the statement replaced or removed."""
        # With the short lag the broker merges manifests every few seconds, and a slow engine would lose every time.
        rows, conflicts = retried(self.engine, statement, lambda: self.set_lag(DEFAULT_LAG_MS))
        self.set_lag(SHORT_LAG_MS)
        count = effect(rows)
        assert count > 0, f"{title} did nothing: {rows}"
        self.check(f"{title} (files: {count}, conflicts: {conflicts})")


def now():
    return f"TIMESTAMP '{dt.datetime.now(dt.timezone.utc):%Y-%m-%d %H:%M:%S.%f}'"


def spark(topic):
    def call(procedure, arguments, effect):
        topic.maintain(procedure, f"CALL tidewater.system.{procedure}(table => 'topics.{topic.name}'{arguments})", effect)

    call("rewrite_data_files", ", options => map('rewrite-all', 'true')", lambda rows: rows[0]["rewritten_data_files_count"])
    call("rewrite_manifests", "", lambda rows: rows[0]["rewritten_manifests_count"])
    call("expire_snapshots", f", older_than => {now()}, retain_last => 5", lambda rows: sum(rows[0].values()))

    table = load(topic.name)
    orphan = f"{table.location()}/data/orphan.parquet"
    with table.io.new_output(orphan).create() as f:
        f.write(b"no snapshot has this file")
    time.sleep(1)  # the bucket lists times in whole seconds
    # A file that is not committed yet looks like an orphan, so Spark requires an age of a day, except in tests. Here all
    # files from before the limit are committed or dropped once the broker has finished another merge.
    limit = now()
    topic.wait_for_merge()
    topic.engine.sql("SET spark.sql.legacy.setCommandRejectsSparkCoreConfs = false")
    topic.engine.sql("SET spark.testing = true")
    call("remove_orphan_files", f", older_than => {limit}, prefix_listing => true", len)
    topic.engine.sql("SET spark.testing = false")
    assert not table.io.new_input(orphan).exists(), "the orphan is still there"


def trino(topic):
    def replaced(_):
        return max(int(s.summary["deleted-data-files"] or 0) for s in load(topic.name).snapshots() if s.summary["trino_query_id"])
    topic.maintain("optimize", f"ALTER TABLE tidewater.topics.{topic.name} EXECUTE optimize", replaced)


def run(engines):
    for name, maintain in ("Spark", spark), ("Trino", trino):
        if name not in engines:
            continue
        print(f"\n{name}", flush=True)
        topic = Maintained(f"maintained_{name.lower()}", engines[name])
        try:
            topic.wait_for_merge()
            topic.check("a merge by the broker")
            maintain(topic)
            topic.wait_for_merge()
            topic.check("another merge by the broker")

            deleted = delete_rows(engines[name], topic, 0)
            topic.check(f"DELETE (rows: {deleted})")
            # The deleted rows are in small files, next to newer small files that the broker may merge.
            replaced = wait_for("files to merge", lambda: topic.state() and optimize(topic.name))
            topic.check(f"tidewater table optimize (files: {replaced}), no deleted row is back")
            print(f"  the broker merged files {topic.count_merges()} times meanwhile")
        finally:
            topic.stop()
