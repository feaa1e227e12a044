"""Every client reads compacted, transactional and trimmed topics: from disks, from the bucket, and from a read replica.

Apache Kafka has only disks here, so it runs the same cases three times. That checks the expected records.
"""
import functools
import os
import re
import subprocess
import sys
import time

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

import java
from case import BROKERS, REPLICAS, case, equal, main, name, until

HERE = os.path.dirname(__file__)
REPLICA = os.environ.get("REPLICA_BROKERS")  # not set for Apache Kafka
COMPACTED = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0", "max.compaction.lag.ms": "1000"}
TIERED = {"remote.storage.enable": "true", "local.retention.ms": "1"}
admin = AdminClient({"bootstrap.servers": BROKERS})


class Topic:
    """A topic of one partition, and the records that it must have, as (offset, key)."""

    def __init__(self, text, config):
        self.name, self.compacted = name(text), "cleanup.policy" in config
        self.committed, self.aborted = [], []
        config = {**config, "segment.ms": "1000", "max.message.bytes": "2000000"}
        admin.create_topics([NewTopic(self.name, 1, REPLICAS, config=config)])[self.name].result()
        self.settings = {"bootstrap.servers": BROKERS, "enable.idempotence": True, "message.max.bytes": 2000000, "linger.ms": 100}
        self.plain = Producer(self.settings)

    @functools.cached_property
    def transactional(self):
        p = Producer({**self.settings, "transactional.id": self.name})
        p.init_transactions(60)
        return p

    def write(self, keys, size=10, transaction=None):
        """Writes a batch with a record for each letter of keys. transaction is "commit" or "abort"."""
        p, reports = self.transactional if transaction else self.plain, []
        if transaction:
            p.begin_transaction()
        for key in keys:
            p.produce(self.name, os.urandom(size), f"{self.name}/{key}", on_delivery=lambda *report: reports.append(report))
        p.flush(60)
        equal([err for err, _ in reports], [None] * len(keys))
        if transaction:
            getattr(p, transaction + "_transaction")(60)
        (self.aborted if transaction == "abort" else self.committed).extend((m.offset(), m.key().decode()) for _, m in reports)

    def records(self, with_aborted):
        if self.compacted:
            return sorted({key: (offset, key) for offset, key in self.committed}.values())
        return sorted(self.committed + (self.aborted if with_aborted else []))

    def settled(self, brokers):
        """Reports whether compaction and deletion have removed all that they should."""
        c = Consumer({"bootstrap.servers": brokers, "group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True,
                      "isolation.level": "read_uncommitted"})
        c.assign([TopicPartition(self.name, 0, -2)])
        got = []
        while (m := c.poll(10)) is not None and not m.error():
            got.append((m.offset(), m.key().decode()))
        c.close()
        return got == self.records(True)


def write_topics(source, config):
    updates, large, ended = (Topic(f"{source}-{text}", config | COMPACTED) for text in ("updates", "large", "ended"))
    transactions, trimmed = (Topic(f"{source}-{text}", config) for text in ("transactions", "trimmed"))
    for keys in ["abc"] + ["c"] * 10:  # the headers of a producer's last batches stay
        updates.write(keys)
    for key in "aabbb":  # a batch does not fit into a Fetch after a hole
        large.write(key, 1100000)
    for t in ended, transactions:
        for keys, end in ("ab", "commit"), ("ac", "abort"), ("b", "commit"), ("d", "abort"):
            t.write(keys, transaction=end)
    trimmed.write("abc")
    trimmed.write("def")
    for deleted in admin.delete_records([TopicPartition(trimmed.name, 0, 4)]).values():  # into the middle of a batch
        deleted.result()
    del trimmed.committed[:4]

    # Kafka seals a segment only when a later record arrives. On a disk, the last marker becomes a hole at the end of the log.
    time.sleep(2)
    topics = [updates, large, ended, transactions, trimmed]
    for t in topics:
        t.write("y", transaction="commit" if t is ended else None)
    return topics


def only_in_bucket(t):
    out = subprocess.check_output(java.command("GetOffsetShell", "--bootstrap-server", BROKERS, "--topic", t.name, "--time", "earliest-local"))
    return int(out.split(b":")[-1]) >= t.committed[-1][0]


# Each reader prints "OFFSET KEY" for each record of its topics, until it is killed.
READERS = {client: program + [client] for program, clients in [
    ([os.path.join(HERE, "readers", "readers")], ["kafka-go", "franz-go", "sarama"]),
    ([sys.executable, os.path.join(HERE, "readers.py")], ["kafka-python", "aiokafka", "confluent-python"]),
    (["node", os.path.join(HERE, "readers.js")], ["kafkajs", "confluent-javascript"]),
    (java.JVM + [os.path.join(HERE, "Reader.java")], ["java"]),
] for client in clients}


class Reader:
    def __init__(self, client, brokers, topics):
        self.client, self.topics, self.output = client, topics, f"{client}-{topics[0].name}.out"
        with open(self.output, "w") as out:
            self.process = subprocess.Popen(READERS[client] + [brokers] + [t.name for t in topics], stdout=out)

    def records(self, t):
        # kafka-go also prints markers, which have other keys.
        with open(self.output) as out:
            return [(int(offset), key) for offset, key in re.findall(rf"^(\d+) ({t.name}/.)$", out.read(), re.M)]

    def ended(self):
        return self.process.poll() is not None or all(t.committed[-1] in self.records(t) for t in self.topics)


def await_readers(readers):
    """Returns after 90 s at the latest. The case of a late reader fails, and the others still count."""
    end = time.monotonic() + 90
    until(100, lambda: all(r.ended() for r in readers) or time.monotonic() > end)


@functools.cache
def read_all(source):
    tiered = REPLICA and source != "disk"
    brokers = REPLICA if tiered and source == "replica" else BROKERS
    topics = write_topics(source, TIERED if tiered else {"remote.storage.enable": "false"})
    until(180, lambda: all(t.settled(brokers) for t in topics))
    if tiered:
        until(180, lambda: all(map(only_in_bucket, topics)))
    readers = [Reader(client, brokers, topics) for client in READERS]
    try:
        # A reader waits at the end of the log, and must then get the next record and no earlier one.
        await_readers(readers)
        time.sleep(3)
        for t in topics:
            t.write("z")
        await_readers(readers)
    finally:
        for r in readers:
            r.process.kill()
            r.process.wait()
    return {r.client: r for r in readers}


def add_case(source, client):
    def compare():
        r = read_all(source)[client]
        for t in r.topics:
            equal(r.records(t), t.records(with_aborted=client == "kafka-go"))  # kafka-go ignores the list of aborted transactions

    compare.__name__ = f"{source}_{client}".replace("-", "_")
    case(compare)


for where in "disk", "bucket", "replica":
    for who in READERS:
        add_case(where, who)
main()
