"""librdkafka's view of a cluster, and producers that remember their acks."""
import collections
import itertools
import json
import threading
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, ConsumerGroupTopicPartitions, IsolationLevel, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ConfigSource, NewTopic, OffsetSpec

from processes import PATIENCE, equal, until

Record = collections.namedtuple("Record", "key value headers timestamp")


def results(futures):
    return [future.result(PATIENCE) for future in futures.values()]


def same(got, want, what):
    """Compares records by (partition, offset)."""
    for at in sorted(got.keys() | want.keys()):
        equal(got.get(at), want.get(at), f"{what} at {at}")


class Cluster:
    def __init__(self, addresses):
        self.brokers, self.count = ",".join(addresses), len(addresses)
        self.client = {"bootstrap.servers": self.brokers, "log_level": 0, "reconnect.backoff.max.ms": 1000}

    def serves(self):
        self.admin = AdminClient(self.client)  # without the leaders from before a restart
        cluster = self.admin.list_topics(timeout=5)
        return len(cluster.brokers) == self.count and all(p.leader >= 0 for t in cluster.topics.values() for p in t.partitions.values())

    def create(self, topic, partitions=1, config=None):
        results(self.admin.create_topics([NewTopic(topic, partitions, self.count, config=config or {})]))
        until(f"the leaders of {topic}", lambda: self.ends(topic))
        return Ledger(topic, partitions)

    def partitions(self, topic):
        found = self.admin.list_topics(timeout=30).topics.get(topic)
        assert found and found.partitions, f"{self.brokers} has no topic {topic}"
        return [TopicPartition(topic, p, OFFSET_BEGINNING) for p in sorted(found.partitions)]

    def offsets(self, topic, spec):
        request = {p: spec for p in self.partitions(topic)}
        return [o.offset for o in results(self.admin.list_offsets(request, isolation_level=IsolationLevel.READ_UNCOMMITTED, request_timeout=10))]

    def starts(self, topic):
        return self.offsets(topic, OffsetSpec.earliest())

    def ends(self, topic):
        return self.offsets(topic, OffsetSpec.latest())

    def trim(self, topic, offset):
        results(self.admin.delete_records([TopicPartition(topic, 0, offset)]))

    def properties(self, topic, only_own=False):
        entries, = results(self.admin.describe_configs([ConfigResource("topic", topic)]))
        return {name: e.value for name, e in entries.items() if not only_own or ConfigSource(e.source) == ConfigSource.DYNAMIC_TOPIC_CONFIG}

    def alter(self, topic, values):
        entries = [ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET) for name, value in values.items()]
        results(self.admin.incremental_alter_configs([ConfigResource("topic", topic, incremental_configs=entries)]))

    def commit(self, group, topic, offsets):
        request = [ConsumerGroupTopicPartitions(group, [TopicPartition(topic, p, offset) for p, offset in enumerate(offsets)])]
        until(f"a commit of {group}", lambda: not any(p.error for p in results(self.admin.alter_consumer_group_offsets(request))[0].topic_partitions))

    def committed(self, group, topic):
        """Returns the offsets at which a consumer would start."""
        with Consumer(self.client | {"group.id": group}) as c:
            return [p.offset for p in until(f"the offsets of {group}", lambda: c.committed(self.partitions(topic), 30))]

    def read(self, topic):
        """Returns the committed records by (partition, offset)."""
        partitions, records, ended = self.partitions(topic), {}, set()
        with Consumer(self.client | {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True, "check.crcs": True,
                                     "fetch.wait.max.ms": 10, "auto.offset.reset": "error"}) as c:
            c.assign(partitions)
            while len(ended) < len(partitions):
                m = c.poll(PATIENCE)
                assert m is not None, f"no end of {topic}"
                if m.error():
                    equal(m.error().code(), KafkaError._PARTITION_EOF, m.error())
                    ended.add(m.partition())
                    continue
                assert (m.partition(), m.offset()) not in records, f"{topic} repeats offset {m.offset()}"
                records[m.partition(), m.offset()] = Record(m.key(), m.value(), m.headers(), m.timestamp())
        return records


class Ledger:
    """What producers know of a topic, on whichever side they wrote. No two records have the same value."""

    def __init__(self, topic, partitions):
        self.topic, self.partitions, self.serial = topic, partitions, itertools.count()
        self.acked = {}  # the (partition, offset) of each committed value
        self.unsure = set()  # values without an ack: an attempt may still have succeeded
        self.unplaced = set()  # those of them that Apache Kafka has, at an offset that the client was not told

    def write(self, cluster, *ends, **settings):
        """Writes a batch to each partition, or does so in a transaction for each of ends: "commit" or "abort"."""
        writer = Writer(self, cluster, bool(ends), **settings)
        for end in ends or [None]:
            assert writer.turn(end), f"write to {self.topic}: {writer.errors}"

    def refusal(self, cluster):
        """Returns the name of the error with which a cluster refuses records."""
        writer = Writer(self, cluster, False, **{"enable.idempotence": False, "retries": 0})
        assert not writer.turn(None) and not writer.acked, f"{cluster.brokers} accepts records for {self.topic}"
        self.unsure -= writer.sent
        return writer.errors[0].name()

    def check(self, *clusters):
        """Checks that each committed record is there once, at its acked offset, and that the clusters do not differ."""
        assert self.acked, f"{self.topic} got no record"
        first, *others = [cluster.read(self.topic) for cluster in clusters]
        equal(len({r.value for r in first.values()}), len(first), f"the distinct records of {self.topic}")
        equal(len(set(self.acked.values())), len(self.acked), f"the distinct acked offsets of {self.topic}")
        equal(self.unplaced - {r.value for r in first.values()}, set(), f"the missing records of {self.topic}")
        equal([value for value, (_, offset) in self.acked.items() if offset is None], [], f"the acks without an offset in {self.topic}")
        same({at: r.value for at, r in first.items() if r.value not in self.unsure}, {at: value for value, at in self.acked.items()}, self.topic)
        for other in others:
            same(other, first, f"the other side of {self.topic}")


loads = []


def abandon_writers():
    while loads:
        loads.pop().stopping.set()


class Writer(threading.Thread):
    """A producer. As a thread, it writes until its first error, and aborts every third transaction.

    One that insists goes on after errors. That is wrong at the source, where its records would be foreign to a rollback.
    """
    BATCH = 5

    def __init__(self, ledger, cluster, transactional, insists=False, **settings):
        super().__init__(daemon=True)
        self.ledger, self.transactional, self.stopping = ledger, transactional, threading.Event()
        self.errors, self.turns, self.clean = [], 0, False
        self.cluster, self.insists = cluster, insists
        if transactional:
            settings |= {"transactional.id": f"{ledger.topic}-{next(ledger.serial)}", "transaction.timeout.ms": 600000}
        self.producer = Producer(cluster.client | {"enable.idempotence": True} | settings)
        self.producer.list_topics(ledger.topic, PATIENCE)
        if transactional:
            self.producer.init_transactions(PATIENCE)

    def delivered(self, error, m):
        if error:
            self.errors.append(error)
        elif m.offset() is None and not self.transactional and self.cluster.loses_acks:
            self.ledger.unplaced.add(m.value())
        else:
            self.acked[m.value()] = m.partition(), m.offset()

    def send(self):
        """Writes a batch to each partition, and leaves the transaction open."""
        self.sent, self.acked = set(), {}
        if self.transactional:
            self.producer.begin_transaction()
        try:
            for i in range(self.BATCH * self.ledger.partitions):
                n = next(self.ledger.serial)
                value = json.dumps({"carrier": f"C{n % 7}", "n": n, "text": "compressible " * 5}).encode()
                self.sent.add(value)
                self.producer.produce(self.ledger.topic, value, f"key-{n % 7}", i // self.BATCH, self.delivered, headers={"n": str(n)})
            deadline = time.monotonic() + 2 * PATIENCE
            while self.producer.flush(1):
                assert time.monotonic() < deadline, f"no ack from {self.ledger.topic}"
                if self.stopping.is_set():
                    self.producer.purge()
        except KafkaException as e:
            self.errors.append(e.args[0])

    def finish(self, end):
        if not self.transactional:
            self.ledger.acked.update(self.acked)
            self.ledger.unsure.update(self.sent - self.acked.keys())
        elif self.errors or end == "abort":
            self.producer.abort_transaction(PATIENCE)
        else:
            self.producer.commit_transaction(PATIENCE)
            self.ledger.acked.update(self.acked)
        return not self.errors

    def turn(self, end):
        self.send()
        return self.finish(end)

    def run(self):
        loads.append(self)
        while self.turn("abort" if self.turns % 3 == 1 else "commit") and not self.stopping.wait(0.3):
            self.turns += 1
        if self.errors and self.insists:
            # An error can end an idempotent producer. This one cannot double a record either, because it never retries.
            self.producer = Producer(self.cluster.client | {"enable.idempotence": False, "retries": 0})
            while not self.stopping.wait(0.3):
                self.turn(None)
        self.producer, self.clean = None, True


def load(ledgers, cluster, transactional, insists=False):
    writers = [Writer(ledger, cluster, transactional, insists) for ledger in ledgers]
    for w in writers:
        w.start()
    return writers


def progress(writers):
    """Waits for three more turns of each writer."""
    for w, turns in [(w, w.turns) for w in writers]:
        until(f"writes to {w.ledger.topic}", lambda: w.turns >= turns + 3 or w.errors or not w.is_alive())
        assert w.is_alive() and not w.errors, f"the producer of {w.ledger.topic} has failed: {w.errors[:1]}"


def stop(writers):
    for w in writers:
        w.stopping.set()
    for w in writers:
        w.join(PATIENCE)
        assert w.clean, f"the producer of {w.ledger.topic} does not know how its last write has ended"
