"""MirrorMaker 2 from one cluster to another, exactly once, killed while it works."""
import os
import subprocess
import time

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewPartitions, NewTopic

from case import BROKERS, REPLICAS, case, equal, free_ports, main, name, until
from java import service

NOW = int(time.time() * 1000)  # records of old times would be removed as soon as they are written
TARGET = os.environ["SECOND_BROKERS"]
source, target = AdminClient({"bootstrap.servers": BROKERS}), AdminClient({"bootstrap.servers": TARGET})
_mirror = None


def start():
    global _mirror
    lines = {
        "clusters": "a,b", "a.bootstrap.servers": BROKERS, "b.bootstrap.servers": TARGET, "a->b.enabled": "true", "a->b.topics": "mirror-.*",
        "b->a.enabled": "false", "b.exactly.once.source.support": "enabled", "dedicated.mode.enable.internal.rest": "true",
        "listeners": "http://127.0.0.1:%d" % free_ports(1)[0], "a.consumer.isolation.level": "read_committed", "tasks.max": 2,
        "refresh.topics.interval.seconds": 2, "refresh.groups.interval.seconds": 2, "sync.topic.configs.interval.seconds": 2,
        "sync.group.offsets.enabled": "true", "sync.group.offsets.interval.seconds": 2, "emit.checkpoints.interval.seconds": 2,
        "offset.lag.max": 0, "replication.factor": 1, "a->b.offset-syncs.topic.replication.factor": REPLICAS,
    }
    for what in ("checkpoints.topic", "heartbeats.topic", "offset.storage", "status.storage", "config.storage"):
        lines[what + ".replication.factor"] = 1
    lines["a.heartbeats.topic.replication.factor"] = REPLICAS
    with open("mirror.properties", "w") as f:
        f.writelines("%s=%s\n" % line for line in lines.items())
    log = open("mirror.log", "a")
    _mirror = subprocess.Popen(service("org.apache.kafka.connect.mirror.MirrorMaker", f.name, "--clusters", "b"), stdout=log, stderr=log)


def kill():
    _mirror.kill()
    _mirror.wait()


def topic(text, partitions=1, **configs):
    t = name("mirror-" + text)
    source.create_topics([NewTopic(t, partitions, REPLICAS, config=configs)])[t].result(60)
    return t


def produce(t, first, end, partitions=1):
    p = Producer({"bootstrap.servers": BROKERS})
    for i in range(first, end):
        p.produce(t, b"v%d" % i, b"k%d" % i, partition=i % partitions, headers={"h": b"%d" % i}, timestamp=NOW + i)
    equal(p.flush(60), 0)


def read(t, n, partitions=1, seconds=120):
    """Reads n committed records of a mirrored topic, and what else comes within two seconds."""
    c = Consumer({"bootstrap.servers": TARGET, "group.id": name("reader"), "isolation.level": "read_committed", "topic.metadata.refresh.interval.ms": 1000})
    until(seconds, lambda: mirrored(t) >= partitions)
    c.assign([TopicPartition("a." + t, p, 0) for p in range(partitions)])
    got, end = [], time.monotonic() + seconds
    while time.monotonic() < end:
        more = [m for m in c.consume(1000, 2) if not m.error()]
        got.extend(more)
        if len(got) >= n and not more:
            break
    c.close()
    return got


def mirrored(t):
    """How many partitions the copy of a topic has."""
    got = target.list_topics(timeout=30).topics.get("a." + t)
    return len(got.partitions) if got else 0


@case
def records_as_they_were():
    t = topic("records", 2)
    produce(t, 0, 1000, 2)
    got = read(t, 1000, 2)
    equal(sorted((m.partition(), m.key(), m.value(), m.headers(), m.timestamp()) for m in got),
          sorted((i % 2, b"k%d" % i, b"v%d" % i, [("h", b"%d" % i)], (1, NOW + i)) for i in range(1000)))


@case
def exactly_once_though_killed():
    t = topic("killed")
    produce(t, 0, 1000)
    equal(len(read(t, 1000)), 1000)
    produce(t, 1000, 10000)
    kill()
    produce(t, 10000, 11000)
    start()
    equal([m.value() for m in read(t, 11000)], [b"v%d" % i for i in range(11000)])


@case
def partitions_and_configs_follow():
    t = topic("follows", 1, **{"retention.ms": "999999999"})
    until(90, lambda: mirrored(t) == 1)
    source.create_partitions([NewPartitions(t, 3)])[t].result(60)
    until(90, lambda: mirrored(t) == 3)

    def retention():
        r = ConfigResource(ConfigResource.Type.TOPIC, "a." + t)
        return target.describe_configs([r])[r].result(60)["retention.ms"].value

    until(60, lambda: retention() == "999999999")


@case
def group_goes_on_in_the_other_cluster():
    t, g = topic("group"), name("mirror-group")
    produce(t, 0, 500)
    c = Consumer({"bootstrap.servers": BROKERS, "group.id": g, "auto.offset.reset": "earliest", "enable.auto.commit": False})
    c.subscribe([t])
    got = []
    until(60, lambda: got.extend(c.consume(500 - len(got), 1)) or len(got) == 500)
    c.commit(asynchronous=False)
    equal(len(read(t, 500)), 500)
    produce(t, 500, 600)
    c.close()
    with Consumer({"bootstrap.servers": TARGET, "group.id": g}) as there:
        until(120, lambda: there.committed([TopicPartition("a." + t, 0)], 30)[0].offset == 500)


start()
try:
    main()
finally:
    kill()
    print("the last lines of MirrorMaker:\n" + "".join(open("mirror.log").readlines()[-30:]))
