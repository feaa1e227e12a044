"""Moves a cluster from Apache Kafka to three Tidewater brokers, as docs/operations/from-kafka.md says.

Files and commands come from the page. Only addresses are replaced, and a command that the test does not run is an error.
Applications keep producing and consuming meanwhile, and MirrorMaker is killed once. The test checks that:

- each partition has the committed records of the source once, in order and unchanged, followed by the new ones;
- each group continues at the offset that MirrorMaker translated, and misses no record.

Offsets differ between the clusters, because the source has deleted records and aborted transactions.
"""
import itertools
import json
import os
import re
import shutil
import signal
import struct
import subprocess
import sys
import tempfile
import textwrap
import threading
import time

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic

JARS, BINARY = sys.argv[1], os.path.abspath("bin/tidewater")
WORK = tempfile.mkdtemp(prefix="tidewater-migrate-")
PORTS = subprocess.check_output([sys.executable, "test/e2e/ports.py", "9", "3"], text=True).split()
OLD, CONTROLLER, REST, NEW, ADMIN, CATALOG, S3, RPC, REGISTRY = ("127.0.0.1:" + port for port in PORTS)
ADDRESSES = {"kafka-1.example:9092": OLD, "broker-1.example:9092": NEW, "127.0.0.1:8083": REST}
# Maven Central has Kafka's classes, and not the scripts that start them.
SCRIPTS = {
    "kafka-storage.sh": "kafka.tools.StorageTool",
    "kafka-server-start.sh": "kafka.Kafka",
    "kafka-get-offsets.sh": "org.apache.kafka.tools.GetOffsetShell",
    "connect-mirror-maker.sh": "org.apache.kafka.connect.mirror.MirrorMaker",
}
TOPIC, PARTITIONS = "orders", 2
PATIENCE = 300  # seconds
QUIET = {"log_level": 2}
started, processes = time.monotonic(), []


def step(text):
    print("%4d s  %s" % (time.monotonic() - started, text), flush=True)


def until(what, ready):
    """Waits for a true result, and returns it."""
    end = time.monotonic() + PATIENCE
    while True:
        try:
            got = ready()
            if got:
                return got
        except (KafkaException, subprocess.CalledProcessError) as e:
            got = getattr(e, "stderr", e)
        assert time.monotonic() < end, "gave up waiting for %s: %r" % (what, got)
        assert all(p.poll() is None for p in processes), "a process has ended during the wait for " + what
        time.sleep(1)


def write(name, text):
    with open(os.path.join(WORK, name), "w") as f:
        f.write(text)


def shell(command):
    return subprocess.run(["bash", "-o", "pipefail", "-c", command], cwd=WORK, check=True, capture_output=True, text=True, timeout=PATIENCE).stdout


def start(name, command):
    with open(os.path.join(WORK, name + ".log"), "a") as log:
        processes.append(subprocess.Popen(["bash", "-c", "exec " + command], cwd=WORK, stdout=log, stderr=log, start_new_session=True))
    return processes[-1]


def stop(process, how):
    processes.remove(process)
    os.killpg(process.pid, how)
    process.wait(PATIENCE)


class Page:
    """The code blocks of the guide. A block without a language has commands after "$ ", and their output."""

    def __init__(self):
        with open("docs/operations/from-kafka.md") as f:
            text = f.read()
        for example, real in ADDRESSES.items():
            text = text.replace(example, real)
        self.files, self.commands, self.used = {}, [], set()
        for language, block in re.findall(r"^ *```(\w*)\n(.*?)^ *```$", text, re.M | re.S):
            block = textwrap.dedent(block)
            if language:
                assert language not in self.files, "the test does not use the second block of " + language
                self.files[language] = block
            else:
                assert block.startswith("$ "), "this block has no command: " + block
                self.commands += re.findall(r"^\$ (.*)", block, re.M)

    def command(self, part):
        found = [c for c in self.commands if part in c]
        assert len(found) == 1, "the page has %d commands with %r" % (len(found), part)
        self.used.add(found[0])
        return found[0]

    def run(self, part):
        return shell(self.command(part))


class Application(threading.Thread):
    """Repeats turn() until it is stopped."""

    def __init__(self):
        super().__init__(daemon=True)
        self.stopping, self.clean = threading.Event(), False
        self.start()

    def run(self):
        while not self.stopping.is_set():
            self.turn()
        self.close()
        self.clean = True

    def stop(self):
        self.stopping.set()
        self.join(PATIENCE)
        assert self.clean, "an application has failed"


class Shop(Application):
    """Produces in transactions, and aborts every fifth. sent has the committed values of each partition."""
    serial = itertools.count()

    def __init__(self, brokers, sent):
        self.producer = Producer({"bootstrap.servers": brokers, "transactional.id": "shop", "transaction.timeout.ms": PATIENCE * 1000, **QUIET})
        self.producer.init_transactions(PATIENCE)
        self.sent, self.turns = sent, 0
        super().__init__()

    def turn(self):
        self.turns += 1
        self.producer.begin_transaction()
        batch = [(p, next(self.serial)) for p in range(PARTITIONS) for _ in range(50)]
        for p, n in batch:
            self.producer.produce(TOPIC, b"%d" % n, b"key-%d" % n, partition=p, headers={"n": b"%d" % n})
        if self.turns % 5 == 0:
            self.producer.flush(PATIENCE)
            self.producer.abort_transaction(PATIENCE)
            return
        self.producer.commit_transaction(PATIENCE)
        for p, n in batch:
            self.sent[p].append(n)
        self.stopping.wait(0.3)

    def close(self):
        if self.turns % 5 == 0:  # step 7 compares offsets, and expects that the last transaction was committed
            self.turn()


class Reader(Application):
    """A member of a group. Without an offset it starts at the end, as most applications do, and so loses records."""

    def __init__(self, brokers, group, reset="latest"):
        self.consumer = Consumer({"bootstrap.servers": brokers, "group.id": group, "auto.offset.reset": reset, "auto.commit.interval.ms": 500, **QUIET})
        self.consumer.subscribe([TOPIC])
        self.values, self.first = [[] for _ in range(PARTITIONS)], {}
        super().__init__()

    def turn(self):
        for m in self.consumer.consume(1000, 0.5):
            if not m.error():
                self.first.setdefault(m.partition(), m.offset())
                self.values[m.partition()].append(int(m.value()))

    def close(self):
        self.consumer.close()

    def reaches(self, sent):
        """Waits until the reader has the records that are sent by now."""
        last = [values[-1] for values in sent]
        until("a reader", lambda: all(got and got[-1] >= n for got, n in zip(self.values, last)))


def read(brokers, topic):
    """Returns the committed records of each partition."""
    # The client reports the end only after an empty fetch, so a fetch must wait less than the producer pauses.
    c = Consumer({"bootstrap.servers": brokers, "group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True,
                  "fetch.wait.max.ms": 20, **QUIET})
    records = [[] for _ in c.list_topics(timeout=60).topics[topic].partitions]
    c.assign([TopicPartition(topic, p, -2) for p in range(len(records))])
    ended, deadline = set(), time.monotonic() + PATIENCE
    while len(ended) < len(records):
        assert time.monotonic() < deadline, "no end of " + topic
        m = c.poll(PATIENCE)
        assert m is not None, "no answer from " + topic
        if not m.error():
            records[m.partition()].append(m)
        elif m.error().code() == KafkaError._PARTITION_EOF:
            ended.add(m.partition())
    c.close()
    return records


def committed(brokers, group):
    with Consumer({"bootstrap.servers": brokers, "group.id": group, **QUIET}) as c:
        return {t.partition: t.offset for t in c.committed([TopicPartition(TOPIC, p) for p in range(PARTITIONS)], 60)}


def translations(group):
    """Returns all offsets that MirrorMaker has computed for a group, as (partition, old offset, new offset)."""
    key = b"".join(struct.pack(">h", len(name)) + name.encode() for name in (group, TOPIC))
    return {struct.unpack(">i", m.key()[-4:]) + struct.unpack(">qq", m.value()[2:18])
            for m in read(NEW, "old.checkpoints.internal")[0] if m.key()[:-4] == key}


def start_clusters(page):
    for script, main in SCRIPTS.items():
        write(script, '#!/bin/sh\nexec java -Xmx512m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "%s/*" %s "$@"\n' % (JARS, main))
        os.chmod(os.path.join(WORK, script), 0o755)
    os.environ["PATH"] = os.pathsep.join([WORK, os.path.dirname(BINARY), os.environ["PATH"]])
    write("server.properties", "\n".join([
        "process.roles=broker,controller", "node.id=1", "log.dirs=kafka", "controller.listener.names=CONTROLLER",
        "listeners=PLAINTEXT://%s,CONTROLLER://%s" % (OLD, CONTROLLER), "controller.quorum.voters=1@" + CONTROLLER,
        "offsets.topic.replication.factor=1", "offsets.topic.num.partitions=1", "auto.create.topics.enable=false",
        "transaction.state.log.replication.factor=1", "transaction.state.log.min.isr=1", "transaction.state.log.num.partitions=1"]))
    shell("kafka-storage.sh format --cluster-id c291cmNlLWNsdXN0ZXItMQ -c server.properties")
    start("kafka", "kafka-server-start.sh server.properties")
    write("brokers.yaml", page.files.pop("yaml"))
    start("tidewater", "tidewater dev --nodes 3 --config brokers.yaml --kafka-addr %s --admin-addr %s --catalog-addr %s --s3-addr %s --rpc-addr %s --registry-addr %s"
          % (NEW, ADMIN, CATALOG, S3, RPC, REGISTRY))
    old, new = (AdminClient({"bootstrap.servers": brokers, **QUIET}) for brokers in (OLD, NEW))
    until("the brokers", lambda: len(old.list_topics(timeout=5).brokers) == 1 and len(new.list_topics(timeout=5).brokers) == 3)
    return old, new


def fill(old):
    """Creates the topic, with records that are deleted again."""
    old.create_topics([NewTopic(TOPIC, PARTITIONS, 1, config={"retention.ms": "999999999"})])[TOPIC].result(60)
    producer = Producer({"bootstrap.servers": OLD, "enable.idempotence": True, **QUIET})
    for n in range(500 * PARTITIONS):
        producer.produce(TOPIC, b"deleted", partition=n % PARTITIONS)
    assert producer.flush(PATIENCE) == 0
    for deleted in old.delete_records([TopicPartition(TOPIC, p, 500) for p in range(PARTITIONS)]).values():
        deleted.result(60)


def has_offsets(page):
    """Step 5: the group has an offset in each partition."""
    return len(re.findall(r"^orders +\d+ +\d+ ", page.run("group describe"), re.M)) == PARTITIONS


def is_copied(page):
    """Step 7: the last copied offset of each partition is 2 below its end, because the marker of a transaction follows."""
    copied = {}
    for line in page.run("mm2-offsets").splitlines():
        record = json.loads(line)
        source = json.loads(record["key"])[1]
        if source.get("topic") == TOPIC:
            copied[source["partition"]] = record["value"]["offset"]
    ends = {int(p): int(end) for p, end in re.findall(r"^orders:(\d+):(\d+)$", page.run("kafka-get-offsets.sh"), re.M)}
    return len(ends) == PARTITIONS and copied == {p: end - 2 for p, end in ends.items()}


def check_group(group, before, after, sent, log):
    """Checks that a group read everything, and continued at a translated offset and not at the start.

    Returns the number of records that it read twice.
    """
    translated, repeated = translations(group), 0
    for p in range(PARTITIONS):
        old, new = before.values[p], after.values[p]
        assert old == sent[p][:len(old)] and new == sent[p][-len(new):], "%s read other records than were sent" % group
        assert len(old) + len(new) >= len(sent[p]), "%s missed records of partition %d" % (group, p)
        assert len(new) < len(sent[p]), "%s started partition %d from its beginning" % (group, p)
        # A translated offset can be that of a marker or of an aborted record. The group then reads the next record.
        starts = {next(m.offset() for m in log[p] if m.offset() >= to) for partition, _, to in translated if partition == p}
        assert after.first[p] in starts, "%s continued partition %d at %d, and not at one of %s" % (group, p, after.first[p], starts)
        repeated += len(old) + len(new) - len(sent[p])
    step("%s: missed 0 records, and read %d twice; it had read %d on Kafka" % (group, repeated, sum(map(len, before.values))))
    return repeated


def migrate():
    page = Page()
    step("start Apache Kafka and three brokers")
    old, new = start_clusters(page)
    fill(old)
    sent = [[] for _ in range(PARTITIONS)]
    shop = Shop(OLD, sent)
    # billing keeps reading. audit stops before the copy begins, and falls behind.
    before = {group: Reader(OLD, group, "earliest") for group in ("billing", "audit")}
    until("records", lambda: len(sent[-1]) >= 1000)
    for reader in before.values():
        reader.reaches(sent)
    before["audit"].stop()

    step("step 4: start MirrorMaker")
    write("mirror.properties", page.files.pop("properties"))
    mirror = start("mirror", page.command("connect-mirror-maker.sh"))
    until("the first copies", lambda: TOPIC in new.list_topics(timeout=30).topics and all(read(NEW, TOPIC)))
    step("kill MirrorMaker, and start it again")
    stop(mirror, signal.SIGKILL)
    mirror = start("mirror", page.command("connect-mirror-maker.sh"))
    newest = sent[0][-1]
    until("the copy to continue", lambda: int(read(NEW, TOPIC)[0][-1].value()) > newest)

    step("step 5: wait for the offsets of the groups")
    until("the offsets of billing", lambda: has_offsets(page))
    until("the offsets of audit", lambda: min(committed(NEW, "audit").values()) >= 0)
    print(page.run("group describe"))

    step("step 6: move the consumers")
    before["billing"].stop()
    time.sleep(30)  # as the page says
    after = {group: Reader(NEW, group) for group in before}
    for reader in after.values():
        reader.reaches(sent)

    step("step 7: move the producer")
    shop.stop()
    until("the rest of the records", lambda: is_copied(page))
    source = read(OLD, TOPIC)
    shop = Shop(NEW, sent)
    until("new records", lambda: len(sent[-1]) > len(source[-1]) + 200)

    step("step 8: stop MirrorMaker, and make the topic tiered")
    stop(mirror, signal.SIGTERM)
    page.run("remote.storage.enable")
    page.run("trusted.producers")
    shop.stop()
    for reader in after.values():
        reader.reaches(sent)
        reader.stop()

    log = read(NEW, TOPIC)
    content = lambda records: [(m.key(), m.value(), m.headers(), m.timestamp()) for m in records]
    for p in range(PARTITIONS):
        assert [int(m.value()) for m in log[p]] == sent[p], "partition %d lacks records, or has others" % p
        assert content(log[p][:len(source[p])]) == content(source[p]), "the copy changed records of partition %d" % p
        assert log[p][0].offset() != source[p][0].offset(), "the offsets needed no translation"
    step("all %d records are there once, %d of them from Kafka" % (sum(map(len, log)), sum(map(len, source))))
    repeated = {group: check_group(group, before[group], after[group], sent, log) for group in before}
    assert repeated["billing"] < sum(map(len, before["billing"].values)) / 2, "a group without lag continued far behind its offset"
    resource = ConfigResource(ConfigResource.Type.TOPIC, TOPIC)
    properties = new.describe_configs([resource])[resource].result(60)
    assert [properties[name].value for name in ("retention.ms", "remote.storage.enable")] == ["999999999", "true"]
    assert all(len(p.replicas) == 3 for p in new.list_topics(timeout=60).topics[TOPIC].partitions.values())
    assert set(old.list_topics(timeout=60).topics) <= {TOPIC, "__consumer_offsets", "__transaction_state"}, "MirrorMaker wrote to Kafka"
    unused = [c for c in page.commands if c not in page.used] + list(page.files)
    assert not unused, "the test does not use these parts of the page: %s" % unused
    step("the guide passed")


signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
try:
    migrate()
except BaseException:
    print(shell("tail -n 15 *.log | cut -c 1-300 || true"), flush=True)
    raise
finally:
    for process in list(processes):
        if process.poll() is None:
            stop(process, signal.SIGKILL if "tidewater dev" not in process.args[-1] else signal.SIGINT)
    shutil.rmtree(WORK, ignore_errors=True)
