"""Scan times of a table whose files are as after a day, and of a copy that PyIceberg has just written. Only prints them.

After a day at 1,000 records a second a table has a few large files, up to 31 of 1.2 MB and up to 31 of 38 KB (see
iceberg/commit/day_test.go). Here the small files are at their most. The large ones have 1.1 GB, as after that day; SCANS_MB
sets another size.
"""
import json
import os
import random
import statistics
import time

import pyarrow.compute
from confluent_kafka import Producer

from cluster import BROKER, PARTITIONS, catalog, create_topic, load, offset_ends, optimize, wait_for

LARGE_BYTES = int(os.environ.get("SCANS_MB", 1100)) * 10**6
MEDIUM_BYTES, SMALL_BYTES, FILES_PER_SIZE = 1_200_000, 38_000, 31
RUNS = 5
AIM = 1.3
SCHEMA = {"type": "object", "properties": {
    "visitor": {"type": "integer"}, "page": {"type": "string"}, "session": {"type": "string"}, "seconds": {"type": "number"}}}
# Reads every column of the values, and cannot be answered from metadata.
QUERY = ("SELECT count(*) AS n, sum(kafka_offset) AS offsets, sum(visitor) AS visitors, sum(length(page)) AS pages, "
         "sum(length(session)) AS sessions, max(seconds + visitor) AS most FROM tidewater.topics.")


def files(name):
    return sorted(task.file.file_size_in_bytes for task in load(name).scan().plan_files())


def build():
    """Has the broker write the table "day", with one commit for each small file."""
    # With this lag the broker commits only when the table is loaded, or when a file is full.
    create_topic("day", {"mode": "json", "json.schema": json.dumps(SCHEMA), "compaction": "false", "target.lag.ms": 3_600_000})
    producer = Producer({"bootstrap.servers": BROKER, "enable.idempotence": True, "compression.type": "lz4", "linger.ms": 50})
    bits, sent = random.Random(1).getrandbits, 0

    def commit(count):
        nonlocal sent
        for n in range(count):
            value = b'{"visitor":%d,"page":"/page/%d","session":"%032x","seconds":%d.5}' % (bits(24), bits(10), bits(128), bits(12))
            producer.produce("day", value, partition=n % PARTITIONS)
            if n % 50_000 == 49_999:
                producer.flush()
        producer.flush()
        sent += count
        wait_for("the rows of day", lambda: sum(offset_ends(load("day")).values()) == sent)

    commit(100_000)
    row_bytes = sum(files("day")) / sent
    while sent * row_bytes < LARGE_BYTES:
        commit(500_000)
    optimize("day")
    for size in MEDIUM_BYTES, SMALL_BYTES:
        for _ in range(FILES_PER_SIZE):
            commit(int(size / row_bytes))
    table = load("day")
    catalog.create_table("topics.day_copy", table.schema()).append(table.scan().to_arrow())


def scan(engine, name):
    """Returns the seconds of one scan, from loading the table to the answer, and the answer."""
    began = time.monotonic()
    if hasattr(engine, "sql"):
        answer = engine.sql(QUERY + name)
    else:
        rows = load(name).scan(selected_fields=("kafka_offset", *SCHEMA["properties"])).to_arrow()
        answer = rows.num_rows, pyarrow.compute.sum(rows["visitor"]).as_py()
    return time.monotonic() - began, answer


def run(engines):
    build()
    for name in "day", "day_copy":
        sizes = files(name)
        classes = {"large": [s for s in sizes if s >= 4e6], "medium": [s for s in sizes if 2e5 <= s < 4e6], "small": [s for s in sizes if s < 2e5]}
        print(f"{name}: {len(sizes)} files: " + ", ".join(f"{len(s)} {c} with {sum(s) / 1e6:.1f} MB" for c, s in classes.items() if s))
    print(f"\nMedians of {RUNS} scans, taken in turns after one to warm up. The aim is a ratio of at most {AIM}.")
    print(f"  {'engine':10} {'day s':>7} {'copy s':>7} {'ratio':>6}")
    for name in "DuckDB", "PyIceberg", "Spark", "Trino":
        if name not in engines:
            continue
        pairs = [(scan(engines[name], "day"), scan(engines[name], "day_copy")) for _ in range(1 + RUNS)][1:]
        assert all(day[1] == copy[1] for day, copy in pairs), f"{name}: table and copy differ: {pairs[0]}"
        day, copy = (statistics.median(seconds for seconds, _ in side) for side in zip(*pairs))
        print(f"  {name:10} {day:7.2f} {copy:7.2f} {day / copy:6.2f}", flush=True)
