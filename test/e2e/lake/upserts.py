"""Tables with one row per key, in both format versions. Each engine must return what a plain dict has."""
import json
import random

from confluent_kafka import Producer

from cluster import BROKER, CATALOG, PARTITIONS, WAIT_SECONDS_MAX, create_topic, load, optimize, tidewater
from deletes import WITHOUT_VERSION_3

KEYS, CHANGES_PER_COMMIT = 400, 300
COLUMNS = ("id", "region", "n")
REWRITES = {
    "Spark": "CALL tidewater.system.rewrite_data_files(table => 'topics.{}', options => map('rewrite-all', 'true'))",
    "Trino": "ALTER TABLE tidewater.topics.{} EXECUTE optimize",
}


class Table:
    """An update moves a row to another table partition. Most engines ignore a delete file in the wrong one."""

    def __init__(self, version, readers):
        self.name, self.readers, self.rows, self.random = f"upserts_v{version}", readers, {}, random.Random(version)
        schema = {"type": "object", "properties": {"id": {"type": "integer"}, "region": {"type": "string"}, "n": {"type": "integer"}}}
        create_topic(self.name, {"mode": "json", "json.schema": json.dumps(schema), "upsert": "key", "format.version": version,
                                 "compaction": "false", "partition.spec": "(region)"})
        self.producer = Producer({"bootstrap.servers": BROKER, "enable.idempotence": True})

    def commit(self, times):
        for _ in range(times):
            for _ in range(CHANGES_PER_COMMIT):
                key, value = self.random.randrange(KEYS), None
                self.rows.pop(key, None)
                if self.random.random() < 0.85:
                    self.rows[key] = (key, self.random.choice(("east", "west", "north")), self.random.randrange(10**9))
                    value = json.dumps(dict(zip(COLUMNS, self.rows[key])))
                self.producer.produce(self.name, value, str(key), partition=key % PARTITIONS)
            assert self.producer.flush(WAIT_SECONDS_MAX) == 0
            load(self.name)  # commits what is acked

    def check(self, title):
        want = sorted(self.rows.values())
        for engine, reader in self.readers.items():
            rows = reader.read(self.name, None, COLUMNS)
            got = sorted(tuple(v.decode() if isinstance(v, bytes) else v for v in (row[c] for c in COLUMNS)) for row in rows)
            assert got == want, f"{engine} {title}: {len(got)} rows, not {len(want)}; differing: {sorted(set(got) ^ set(want))[:5]}"
        tidewater("verify", "-b", BROKER, "--catalog", CATALOG, self.name)
        summary = load(self.name).current_snapshot().summary
        print(f"  {title}: {len(want)} rows, {summary['total-data-files']} data files, {summary['total-delete-files']} delete files", flush=True)


def run(engines):
    for version in 2, 3:
        table = Table(version, {name: r for name, r in engines.items() if version == 2 or name not in WITHOUT_VERSION_3})
        print(f"\nformat version {version}: {', '.join(table.readers)}", flush=True)
        table.commit(4)
        table.check("after upserts")
        optimize(table.name)
        table.check("after a merge")
        table.commit(2)
        table.check("after upserts in the merged files")
        for engine in REWRITES.keys() & table.readers.keys():
            table.readers[engine].sql(REWRITES[engine].format(table.name))
            table.commit(2)
            table.check(f"after upserts in the files of {engine}")
