"""DuckDB deletes rows before and while the broker merges their files. No row comes back, and none is lost or gets another id."""
import json
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import duckdb
from confluent_kafka import Producer

from cluster import BROKER, CATALOG, PARTITIONS, WAIT_SECONDS_MAX, create_topic, load, offset_ends, optimize, wait_for
from readers import DuckDB, PyIceberg

ROWS_PER_COMMIT = 600
RACES_MAX = 40
DELETES_PER_RACE = 4  # the broker tries a commit five times
WITHOUT_VERSION_3 = ("Trino",)  # Trino 476
KEYS = ("kafka_partition", "kafka_offset")


class Table:
    """A topic whose table has a table partition for each Kafka partition, and the rows that it must have."""

    def __init__(self, version, readers):
        self.name, self.version, self.readers = f"deletes_v{version}", version, readers
        self.db, self.rows, self.deleted, self.ids, self.end = DuckDB(), set(), set(), {}, 0
        create_topic(self.name, {"mode": "key_value", "compaction": "false", "partition.spec": "(kafka_partition)"})
        if version > 2:
            body = json.dumps({"requirements": [], "updates": [{"action": "upgrade-format-version", "format-version": version}]})
            request = urllib.request.Request(f"{CATALOG}/v1/namespaces/topics/tables/{self.name}", body.encode(), {"Content-Type": "application/json"})
            urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request).close()
        self.producer = Producer({"bootstrap.servers": BROKER, "enable.idempotence": True})

    def commit(self):
        offsets = range(self.end, self.end + ROWS_PER_COMMIT // PARTITIONS)
        keys = [(p, o) for o in offsets for p in range(PARTITIONS)]
        for p, o in keys:
            self.producer.produce(self.name, b"value %d" % o, partition=p)
        assert self.producer.flush(WAIT_SECONDS_MAX) == 0
        self.rows, self.end = self.rows | set(keys), offsets.stop
        wait_for(f"the rows of {self.name}", lambda: list(offset_ends(load(self.name)).values()) == [self.end] * PARTITIONS)

    def delete(self, condition, holds):
        """Deletes the rows for whose offset the SQL condition and the function holds are true."""
        self.db.sql(f"DELETE FROM tidewater.topics.{self.name} WHERE {condition}")
        self.deleted |= {key for key in self.rows if holds(key[1])}

    def total(self, what):
        """Counts the live files of one kind by the manifests, and not by a summary."""
        return sum(m.added_files_count + m.existing_files_count for m in self.manifests() if m.content.name == what)

    def manifests(self):
        table = load(self.name)
        return table.current_snapshot().manifests(table.io)

    def is_fault_of_duckdb(self, error):
        """DuckDB 1.5.5 leaves out snapshot ids when it rewrites a manifest of deletion vectors. Only DuckDB commits deletes here."""
        deletes = {s.snapshot_id for s in load(self.name).snapshots() if s.summary.operation.value == "delete"}
        return "without a snapshot id" in error and any(m.manifest_path in error and m.added_snapshot_id in deletes for m in self.manifests())

    def check(self, title):
        want = sorted(self.rows - self.deleted)
        for engine, reader in self.readers.items():
            try:
                rows = reader.read(self.name, None, KEYS + ("kafka_value",))
            except Exception as e:
                if engine != "chDB" or not self.is_fault_of_duckdb(str(e)):
                    raise
                print(f"  {title}: chDB refuses a manifest of DuckDB")
                continue
            got = sorted((row["kafka_partition"], row["kafka_offset"]) for row in rows)
            assert got == want, f"{engine} {title}: {len(got)} rows, not {len(want)}; differing: {sorted(set(got) ^ set(want))[:5]}"
            assert all(row["kafka_value"] in (b"value %d" % row["kafka_offset"], "value %d" % row["kafka_offset"]) for row in rows), engine
        if self.version > 2:
            rows = self.db.read(self.name, None, KEYS + ("_row_id", "_last_updated_sequence_number"))
            assert len({row["_row_id"] for row in rows} - {None}) == len(rows), f"{title}: the row ids are not unique"
            for partition, offset, *now in (row.values() for row in rows):
                before = self.ids.setdefault((partition, offset), now)
                assert now == before, f"{title}: row {partition, offset} had the id and sequence number {before}, and has {now}"
        print(f"  {title}: {len(want)} rows, {self.total('DATA')} data files, {self.total('DELETES')} delete files", flush=True)

    def race(self, delay):
        """Deletes single rows while the broker merges files. Returns whether a merge has carried deletes over to its files."""
        with ThreadPoolExecutor() as pool:
            merging = pool.submit(optimize, self.name)
            time.sleep(delay)
            live = sorted(o for p, o in self.rows - self.deleted if p == 0)
            for offset in live[1::len(live) // DELETES_PER_RACE]:
                try:
                    self.delete(f"kafka_offset = {offset}", lambda o: o == offset)
                except duckdb.TransactionException:
                    pass  # the merge came first, so the rows stay
            merging.result()
        return any(s.summary.operation.value == "replace" and s.summary["added-delete-files"] for s in load(self.name).snapshots())

    def merge(self, title):
        optimize(self.name)
        self.check(title)
        assert (self.total("DATA"), self.total("DELETES")) == (PARTITIONS, 0)


def run(engines, races):
    """With races, merges are repeated until a delete comes between the plan and the commit of one. That depends on timing."""
    for version in 2, 3:
        readers = {"PyIceberg": PyIceberg(), "DuckDB": DuckDB()} | engines
        table = Table(version, {name: r for name, r in readers.items() if version == 2 or name not in WITHOUT_VERSION_3})
        print(f"\nformat version {version}: {', '.join(table.readers)}", flush=True)
        for _ in range(3):
            table.commit()
        table.delete("kafka_offset % 11 = 3", lambda o: o % 11 == 3)
        table.delete("kafka_offset < 400 AND kafka_offset % 2 = 0", lambda o: o < 400 and o % 2 == 0)
        table.check("after deletes")
        table.merge("after a merge")
        table.commit()
        if races:
            assert any(table.race(n % 5 * 0.05) or table.commit() for n in range(RACES_MAX)), f"no delete came during {RACES_MAX} merges"
            table.check("after deletes during a merge")
        table.delete("kafka_offset % 11 = 5", lambda o: o % 11 == 5)
        table.check("after deletes in the merged files")
        table.merge("after another merge")
