"""upsert_scan.py TABLE KEYS: prints, for each engine, the seconds of a scan of the table and of a fresh copy, as JSON."""
import json
import statistics
import sys
import time

import pyarrow.compute

import readers
from cluster import catalog, load

RUNS = 3
COLUMNS = ("id", "balance", "page", "session", "seconds")
table, keys = sys.argv[1], int(sys.argv[2])


def duckdb(name):
    row, = db.sql("SELECT count(*) AS n, sum(id) AS ids, sum(balance) AS balance, sum(length(page) + length(session)), max(seconds + id) "
                  f"FROM tidewater.topics.{name}")
    return row["n"], row["ids"], row["balance"]


def pyiceberg(name):
    rows = load(name).scan(selected_fields=COLUMNS).to_arrow()
    return rows.num_rows, *(pyarrow.compute.sum(rows[column]).as_py() for column in ("id", "balance"))


def timed(scan, name):
    began = time.monotonic()
    answer = scan(name)
    assert answer[:2] == (keys, keys * (keys - 1) // 2), f"{name} does not have one row for each key: {answer}"
    return time.monotonic() - began, answer


if not catalog.table_exists("topics.copy"):
    catalog.create_table("topics.copy", load(table).schema()).append(load(table).scan().to_arrow())
db, seconds = readers.DuckDB(), {}
for engine, scan in ("DuckDB", duckdb), ("PyIceberg", pyiceberg):
    pairs = [(timed(scan, table), timed(scan, "copy")) for _ in range(RUNS)]
    assert all(ours[1] == copy[1] for ours, copy in pairs), f"{engine}: table and copy differ: {pairs[0]}"
    seconds[engine] = [statistics.median(s for s, _ in side) for side in zip(*pairs)]
print(json.dumps(seconds))
