"""Kafka Connect in distributed mode, with exactly-once sources: two workers, one of which is killed while it works."""
import json
import os
import subprocess
import time
import urllib.error
import urllib.request

from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic

from case import BROKERS, REPLICAS, case, equal, free_ports, main, name, until
from java import service

PORTS = free_ports(2)
_workers = {}
admin = AdminClient({"bootstrap.servers": BROKERS})


def start(port):
    group = name("connect")
    lines = {
        "bootstrap.servers": BROKERS, "group.id": group, "listeners": "http://127.0.0.1:%d" % port, "exactly.once.source.support": "enabled",
        "key.converter": "org.apache.kafka.connect.storage.StringConverter", "value.converter": "org.apache.kafka.connect.storage.StringConverter",
        "offset.flush.interval.ms": 1000, "session.timeout.ms": 10000, "scheduled.rebalance.max.delay.ms": 1000,
    }
    for what in ("offset", "config", "status"):
        lines["%s.storage.topic" % what] = "%s-%s" % (group, what)
        lines["%s.storage.replication.factor" % what] = REPLICAS
    with open("worker-%d.properties" % port, "w") as f:
        f.writelines("%s=%s\n" % line for line in lines.items())
    log = open("worker-%d.log" % port, "a")
    _workers[port] = subprocess.Popen(service("org.apache.kafka.connect.cli.ConnectDistributed", f.name), stdout=log, stderr=log)


def ask(path, method="GET", body=None):
    """Asks a worker that answers; they are asked in turn, since one may be down or busy with a rebalance."""
    end = time.monotonic() + 90
    while True:
        for port in PORTS:
            try:
                r = urllib.request.Request("http://127.0.0.1:%d%s" % (port, path), method=method, headers={"Content-Type": "application/json"},
                                           data=None if body is None else json.dumps(body).encode())
                with urllib.request.urlopen(r, timeout=30) as got:
                    return json.loads(got.read() or "null")
            except urllib.error.HTTPError as e:
                said = e.read()
                if e.code not in (404, 409, 500, 503) or time.monotonic() > end:
                    raise AssertionError("%s %s: %d %s" % (method, path, e.code, said)) from e
            except OSError:
                if time.monotonic() > end:
                    raise
        time.sleep(0.2)


def running(connector, tasks=1):
    """Waits until a connector and its tasks run, and gives the port of the first task's worker."""
    def state():
        s = ask("/connectors/%s/status" % connector)
        if any(t["state"] == "FAILED" for t in s["tasks"]):
            raise AssertionError(s)
        return s if [t["state"] for t in s["tasks"]] == ["RUNNING"] * tasks and s["connector"]["state"] == "RUNNING" else None
    return int(until(120, state)["tasks"][0]["worker_id"].split(":")[1])


def paused(connector, state, tasks):
    """Waits until a connector is in a state, and has this many tasks."""
    status = {}

    def there():
        status.update(ask("/connectors/%s/status" % connector))
        return status["connector"]["state"] == state and len(status["tasks"]) == tasks

    try:
        until(60, there)
    except AssertionError as e:
        raise AssertionError(status) from e


def kill(port):
    _workers[port].kill()
    _workers[port].wait()


def topic(text, partitions=1):
    t = name("connect-" + text)
    admin.create_topics([NewTopic(t, partitions, REPLICAS)])[t].result(60)
    return t


def read(t, n, seconds=120):
    """Reads n committed records, and what else comes within two seconds."""
    c = Consumer({"bootstrap.servers": BROKERS, "group.id": name("connect-reader-%d" % time.monotonic_ns()), "auto.offset.reset": "earliest", "isolation.level": "read_committed"})
    c.subscribe([t])
    got, end = [], time.monotonic() + seconds
    while time.monotonic() < end:
        more = [m for m in c.consume(1000, 2) if not m.error()]
        got.extend(m.value().decode() for m in more)
        if len(got) >= n and not more:
            break
    c.close()
    return got


def same(got, want):
    if got != want:
        raise AssertionError("%d lines, of which %d differ, instead of %d" % (len(got), len(set(got)), len(want)))


@case
def file_to_topic_exactly_once():
    t, path = topic("source"), os.path.abspath("source.txt")
    lines = ["line %d" % i for i in range(6000)]
    with open(path, "w") as f:
        f.writelines(line + "\n" for line in lines[:2000])
        f.flush()
        ask("/connectors", "POST", {"name": "source", "config": {
            "connector.class": "org.apache.kafka.connect.file.FileStreamSourceConnector", "tasks.max": 1, "file": path, "topic": t,
            "exactly.once.support": "required", "batch.size": 100}})
        at = running("source")
        equal(read(t, 1, 60)[0], "line 0")
        f.writelines(line + "\n" for line in lines[2000:4000])
        f.flush()
        kill(at)
        f.writelines(line + "\n" for line in lines[4000:])
    same(read(t, 6000), lines)
    start(at)
    equal(running("source") in PORTS, True)


@case
def topic_to_file():
    t, path = topic("sink", 2), os.path.abspath("sink.txt")
    p = Producer({"bootstrap.servers": BROKERS, "enable.idempotence": True})  # offsets are counted below

    def produce(first, end):
        for i in range(first, end):
            p.produce(t, b"line %d" % i, partition=i % 2)
        equal(p.flush(60), 0)

    def written():
        return set(open(path).read().split("\n")) - {""} if os.path.exists(path) else set()

    produce(0, 1000)
    ask("/connectors", "POST", {"name": "sink", "config": {
        "connector.class": "org.apache.kafka.connect.file.FileStreamSinkConnector", "tasks.max": 1, "file": path, "topics": t}})
    at = running("sink")
    until(60, lambda: len(written()) == 1000)
    kill(at)
    produce(1000, 2000)
    until(120, lambda: written() == {"line %d" % i for i in range(2000)})
    start(at)
    running("sink")
    committed = []

    def through():
        committed[:] = [o["offset"]["kafka_offset"] for o in ask("/connectors/sink/offsets")["offsets"]]
        return sum(committed) == 2000

    try:
        until(60, through)
    except AssertionError as e:
        raise AssertionError("committed up to %s" % committed) from e


@case
def connectors_are_managed():
    t, path = topic("managed"), os.path.abspath("managed.txt")
    with open(path, "w") as f:
        f.write("one\ntwo\n")
    ask("/connectors/managed/config", "PUT", {
        "connector.class": "org.apache.kafka.connect.file.FileStreamSourceConnector", "tasks.max": 1, "file": path, "topic": t})
    running("managed")
    equal(read(t, 2), ["one", "two"])
    ask("/connectors/managed/pause", "PUT")
    paused("managed", "PAUSED", 1)
    ask("/connectors/managed/resume", "PUT")
    running("managed")
    ask("/connectors/managed/restart?includeTasks=true", "POST")
    # A worker that stops a task while it starts waits for it, and the task for the worker. Given up
    # after 5 s, the task says that it runs, and Connect believes it for ever.
    time.sleep(10)
    running("managed")
    ask("/connectors/managed/stop", "PUT")
    paused("managed", "STOPPED", 0)
    equal(ask("/connectors/managed/offsets")["offsets"], [{"partition": {"filename": path}, "offset": {"position": 8}}])
    ask("/connectors/managed/offsets", "PATCH", {"offsets": [{"partition": {"filename": path}, "offset": {"position": 4}}]})
    ask("/connectors/managed/resume", "PUT")
    equal(read(t, 3), ["one", "two", "two"])
    ask("/connectors/managed/stop", "PUT")
    paused("managed", "STOPPED", 0)
    ask("/connectors/managed/offsets", "DELETE")
    equal(ask("/connectors/managed/offsets")["offsets"], [])
    ask("/connectors/managed", "DELETE")
    until(30, lambda: "managed" not in ask("/connectors"))


@case
def sink_offsets_are_reset():
    ask("/connectors/sink/stop", "PUT")
    paused("sink", "STOPPED", 0)
    ask("/connectors/sink/offsets", "DELETE")
    equal(ask("/connectors/sink/offsets")["offsets"], [])


for port in PORTS:
    start(port)
try:
    main()
finally:
    for port in PORTS:
        kill(port)
        wrong = [line for line in open("worker-%d.log" % port) if " WARN " in line or " ERROR " in line]
        print("what a worker complained of last:\n" + "".join(wrong[-50:]))
