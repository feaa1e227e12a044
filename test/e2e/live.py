"""Query a topic's table with DuckDB, with the lines of docs/engines.md, while the topic is written.

Each query must answer, with every row that was acked before it began. Engines wait at most 10 s for
the newest rows: a query that took longer may lack some.
"""
import glob
import os
import sysconfig
import threading
import time
import urllib.error
import urllib.request

import duckdb
from confluent_kafka import Producer

TOPIC, QUERIES, SECONDS_MAX = "live", 20, 180
acked, stop, faults = [0], threading.Event(), []


def on_delivery(err, _):
    if err:
        faults.append(err)
    else:
        acked[0] += 1


def write():
    producer = Producer({"bootstrap.servers": os.environ["BROKER"], "linger.ms": 5})
    while not stop.is_set():
        producer.produce(TOPIC, b"{}", on_delivery=on_delivery)
        producer.poll(0.005)
    producer.flush()


def connect():
    d = duckdb.connect(config={"allow_unsigned_extensions": "true"})
    for e in ("avro", "httpfs", "iceberg"):
        d.execute(f"LOAD '{glob.glob(sysconfig.get_path('purelib') + f'/duckdb_extension_{e}/extensions/*/{e}.duckdb_extension')[0]}'")
    d.execute(f"ATTACH '' AS c (TYPE iceberg, ENDPOINT '{os.environ['CATALOG']}', AUTHORIZATION_TYPE 'none')")
    return d


def table_exists():
    """The broker creates the table a moment after the topic. HEAD does not bring it up to date."""
    url = f"{os.environ['CATALOG']}/v1/namespaces/topics/tables/{TOPIC}"
    try:
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(urllib.request.Request(url, method="HEAD")).close()
    except urllib.error.HTTPError as e:
        if e.code != 404:
            raise
        return False
    return True


def query(d):
    before, began = acked[0], time.monotonic()
    rows = d.execute(f"SELECT count(*) FROM c.topics.{TOPIC}").fetchone()[0]
    took = time.monotonic() - began
    assert rows >= before or took >= 10, f"{before} rows were acked, {rows} are in the answer after {took:.1f} s"
    return rows


deadline = time.monotonic() + SECONDS_MAX
writer = threading.Thread(target=write)
writer.start()
try:
    d = connect()
    while acked[0] == 0:
        assert time.monotonic() < deadline and not faults, f"no record was acked: {faults}"
        time.sleep(0.1)
    while not table_exists():
        assert time.monotonic() < deadline, "the topic has no table"
        time.sleep(0.1)
    done = 0
    while done < QUERIES and (done < 5 or time.monotonic() < deadline):
        query(d)
        done += 1
        time.sleep(done % 3 * 0.3)  # right after another, and when new snapshots came in between
    d.execute("BEGIN")
    rows = query(d)
    time.sleep(1)
    again = d.execute(f"SELECT count(*) FROM c.topics.{TOPIC}").fetchone()[0]
    assert again == rows, f"one transaction counts {rows} rows, then {again}"
    d.execute("COMMIT")
finally:
    stop.set()
    writer.join()
assert not faults, faults
print(f"DuckDB: {done} queries while the topic was written, each with every row acked before")
