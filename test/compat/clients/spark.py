"""Spark's Kafka source and sink: batches, and streams that go on where their checkpoint is."""
import glob
import os
import time

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewPartitions, NewTopic
from pyspark.sql import SparkSession

from case import BROKERS, REPLICAS, case, equal, main, name, until

NOW = int(time.time() * 1000) - 3600 * 1000  # records of old times would be removed as soon as they are written
admin = AdminClient({"bootstrap.servers": BROKERS})
spark = (SparkSession.builder.master("local[2]").config("spark.jars", ",".join(glob.glob(os.path.join(os.environ["SPARK_JARS"], "*.jar"))))
         .config("spark.sql.shuffle.partitions", 2).config("spark.ui.enabled", False).config("spark.ui.showConsoleProgress", False).config("spark.driver.bindAddress", "127.0.0.1")
         .config("spark.driver.host", "127.0.0.1").getOrCreate())
spark.sparkContext.setLogLevel("ERROR")


def topic(text, partitions=1):
    t = name("spark-" + text)
    admin.create_topics([NewTopic(t, partitions, REPLICAS)])[t].result(60)
    return t


def produce(t, first, end, partitions=1, **options):
    p = Producer({"bootstrap.servers": BROKERS, **options})
    if "transactional.id" in options:
        p.init_transactions(30)
        p.begin_transaction()
    for i in range(first, end):
        p.produce(t, b"v%d" % i, b"k%d" % i, partition=i % partitions, headers={"h": b"x"}, timestamp=NOW + i * 1000)
    equal(p.flush(60), 0)
    return p


def source(reader, **options):
    reader = reader.format("kafka").option("kafka.bootstrap.servers", BROKERS)
    for k, v in options.items():
        reader = reader.option(k.replace("__", "."), v)
    return reader.load()


def values(frame):
    return sorted(int(r.v[1:]) for r in frame.selectExpr("CAST(value AS STRING) v").collect())


@case
def batches():
    t = topic("batch", 2)
    produce(t, 0, 100, 2)
    equal(values(source(spark.read, subscribe=t)), list(range(100)))
    r = source(spark.read, subscribe=t, includeHeaders=True).where("partition = 1 AND offset = 3").collect()[0]
    equal((r.key, r.value, r.topic, [(h.key, bytes(h.value)) for h in r.headers]), (b"k7", b"v7", t, [("h", b"x")]))
    some = source(spark.read, subscribe=t, startingOffsets='{"%s":{"0":10,"1":-2}}' % t, endingOffsets='{"%s":{"0":12,"1":1}}' % t)
    equal(values(some), [1, 20, 22])
    equal(values(source(spark.read, subscribe=t, startingTimestamp=NOW + 90000)), list(range(90, 100)))
    equal(values(source(spark.read, subscribe=t, minPartitions=6)), list(range(100)))


@case
def stream_goes_on_from_its_checkpoint():
    t, out, mark = topic("stream", 2), os.path.abspath("stream.out"), os.path.abspath("stream.mark")

    def run():
        frame = source(spark.readStream, subscribe=t, startingOffsets="earliest", maxOffsetsPerTrigger=300)
        q = frame.writeStream.format("parquet").option("path", out).option("checkpointLocation", mark).trigger(availableNow=True).start()
        equal(q.awaitTermination(120), True)
        return sorted(int(r.value[1:]) for r in spark.read.parquet(out).select("value").collect())

    produce(t, 0, 1000, 2)
    equal(run(), list(range(1000)))
    admin.create_partitions([NewPartitions(t, 3)])[t].result(60)
    until(30, lambda: len(admin.list_topics(t, 30).topics[t].partitions) == 3)
    produce(t, 1000, 1500, 3)
    equal(run(), list(range(1500)))


@case
def stream_from_topic_to_topic():
    a, b = topic("from"), topic("to", 2)
    frame = source(spark.readStream, subscribePattern=a + ".*", startingOffsets="earliest").selectExpr("key", "upper(CAST(value AS STRING)) value")
    q = frame.writeStream.format("kafka").option("kafka.bootstrap.servers", BROKERS).option("topic", b).option("checkpointLocation", os.path.abspath("to.mark")).start()
    produce(a, 0, 200)
    until(90, lambda: source(spark.read, subscribe=b).count() == 200)
    produce(a, 200, 300)
    until(90, lambda: values(source(spark.read, subscribe=b)) == list(range(300)))
    q.stop()
    equal(q.exception(), None)


@case
def committed_records_only():
    t = topic("committed")
    produce(t, 0, 10, **{"transactional.id": name("spark")}).abort_transaction(30)
    produce(t, 10, 20, **{"transactional.id": name("spark")}).commit_transaction(30)
    equal(values(source(spark.read, subscribe=t, kafka__isolation__level="read_committed")), list(range(10, 20)))


main()
spark.stop()
