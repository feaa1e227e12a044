"""Have Spark or Trino create tables, and change rows of a topic's table while the topic is written."""
import os
import sys
import threading
import time

from confluent_kafka import Producer

engine = sys.argv[1]
topic = "live_" + engine
acked, stop, faults = [0], threading.Event(), []


def on_delivery(err, _):
    if err:
        faults.append(err)
    else:
        acked[0] += 1


def write():
    producer = Producer({"bootstrap.servers": os.environ["BROKER"], "linger.ms": 5})
    while not stop.is_set():
        producer.produce(topic, key=str(acked[0] % 10), value=b"{}", on_delivery=on_delivery)
        producer.poll(0.01)
        time.sleep(0.01)
    producer.flush()


def spark():
    from pyspark.sql import SparkSession
    jars = [os.path.join(d, f) for d, _, files in os.walk(os.environ["JARS"]) for f in files]
    catalog = "spark.sql.catalog.tidewater"
    session = (SparkSession.builder.master("local[2]").config("spark.driver.memory", "1g").config("spark.ui.enabled", "false")
               .config("spark.ui.showConsoleProgress", "false")
               .config("spark.driver.host", "127.0.0.1").config("spark.sql.shuffle.partitions", "2").config("spark.jars", ",".join(jars))
               .config("spark.sql.extensions", "org.apache.iceberg.spark.extensions.IcebergSparkSessionExtensions")
               .config(catalog, "org.apache.iceberg.spark.SparkCatalog").config(catalog + ".type", "rest")
               .config(catalog + ".uri", os.environ["CATALOG"]).config(catalog + ".io-impl", "org.apache.iceberg.aws.s3.S3FileIO").getOrCreate())
    session.sparkContext.setLogLevel("OFF")
    return lambda sql: [tuple(row) for row in session.sql(sql).collect()]


def trino():
    import trino.dbapi
    host, port = os.environ["TRINO"].split(":")
    connection = trino.dbapi.connect(host=host, port=int(port), user="test")

    def run(sql):
        cursor = connection.cursor()
        cursor.execute(sql)
        return [tuple(row) for row in cursor.fetchall()]
    return run


run = {"spark": spark, "trino": trino}[engine]()
quote, binary = {"spark": ("`", "BINARY"), "trino": ('"', "VARBINARY")}[engine]


def sql(text):
    began = time.monotonic()
    rows = run(text)
    print(f"{time.monotonic() - began:5.1f} s  {text}", flush=True)
    return rows


# Tables of the engine's own, with a space in their names.
space = f"tidewater.{quote}{engine} own{quote}"
sql(f"CREATE SCHEMA {space}")
sql(f"CREATE TABLE {space}.{quote}my table{quote} (a int)")
sql(f"INSERT INTO {space}.{quote}my table{quote} VALUES (1), (2)")
sql(f"CREATE TABLE {space}.copy AS SELECT * FROM {space}.{quote}my table{quote}")
assert sql(f"SELECT count(*) FROM {space}.copy") == [(2,)]

# Rows of the topic, beside its committer.
table = f"tidewater.topics.{topic}"
writer = threading.Thread(target=write)
writer.start()
try:
    while acked[0] < 100:
        assert not faults, faults
        time.sleep(0.1)
    before = acked[0]
    assert sql(f"SELECT count(*) FROM {table}")[0][0] >= before
    for offset in range(5):
        sql(f"DELETE FROM {table} WHERE kafka_offset = {offset}")
    for offset in range(10, 13):
        sql(f"UPDATE {table} SET kafka_value = CAST('changed' AS {binary}) WHERE kafka_offset = {offset}")
    sql(f"DELETE FROM {table} WHERE kafka_key = CAST('7' AS {binary}) AND kafka_offset < 50")
finally:
    stop.set()
    writer.join()
assert not faults, faults
if engine == "spark":
    sql(f"REFRESH TABLE {table}")  # it keeps tables as they were for 30 s
rows = sql(f"SELECT kafka_offset, kafka_key, kafka_value FROM {table}")
key = {offset: bytes(k) for offset, k, _ in rows}
assert len(rows) == len(key), f"{len(rows)} rows, {len(key)} offsets"
gone = set(range(acked[0])) - set(key)
assert gone >= set(range(5)) and len(gone) < 20, f"rows that are gone: {sorted(gone)[:30]}"
assert not [o for o, k in key.items() if k == b"7" and o < 50], "deleted rows are there"
changed = [o for o, _, v in rows if bytes(v) == b"changed"]
assert sorted(changed) == [10, 11, 12], f"changed rows: {changed}"
print(f"{engine}: {acked[0]} rows were written while 9 statements changed some")
