"""The broker under test: its commands, its catalog, and producers that remember what they wrote."""
import datetime as dt
import json
import os
import subprocess
import threading
import time
from dataclasses import dataclass

from confluent_kafka import Producer
from pyiceberg.catalog import load_catalog

BROKER, ADMIN, CATALOG, REGISTRY = (os.environ[name] for name in ("BROKER", "ADMIN", "CATALOG", "REGISTRY"))
WAIT_SECONDS_MAX = 180  # for anything that the broker does in a second on an idle machine
PARTITIONS = 2
catalog = load_catalog("tidewater", type="rest", uri=CATALOG)


def tidewater(*args):
    done = subprocess.run(["bin/tidewater", *args], capture_output=True, text=True)
    assert done.returncode == 0, f"tidewater {' '.join(args)}: exit code {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout


def wait_for(what, condition):
    """Returns the first true result of condition."""
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not (result := condition()):
        assert time.monotonic() < deadline, f"waited {WAIT_SECONDS_MAX} s for {what}"
        time.sleep(0.1)
    return result


def create_topic(name, properties):
    settings = [word for key, value in properties.items() for word in ("-c", f"tidewater.iceberg.{key}={value}")]
    tidewater("topic", "create", "-b", BROKER, name, "-p", str(PARTITIONS), "--tiered", *settings)
    wait_for(f"the table of {name}", lambda: catalog.table_exists(f"topics.{name}"))


def load(name):
    return catalog.load_table(f"topics.{name}")


def offset_ends(table):
    """Returns, for each Kafka partition, the offset up to which (exclusive) the table has the records."""
    words = table.properties.get("tidewater.offsets", "").split()[3:]
    return {int(word.split(":")[0]): int(word.split("@")[0].split("-")[1]) for word in words}


def optimize(name):
    """Merges the table's small files, and returns how many were replaced."""
    return json.loads(tidewater("table", "optimize", f"topics.{name}", "--admin", ADMIN, "-o", "json"))["files"]


@dataclass
class State:
    """A table at one moment. keys are the (partition, offset) of its rows."""
    table: object
    keys: set
    deleted: set


class Topic:
    """A topic that a thread writes until stop. encode returns the value of record n and the columns that it must fill."""

    def __init__(self, name, properties, encode, per_second):
        create_topic(name, properties)
        self.name, self.encode = name, encode
        self.rows = {}  # acked records by (partition, offset)
        self.deleted = set()
        self.lock = threading.RLock()  # held from sending a record until it is in rows
        self.fault = None
        self.producer = Producer({"bootstrap.servers": BROKER, "enable.idempotence": True, "linger.ms": 0})
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.run, args=(1 / per_second,), daemon=True)
        self.thread.start()

    def run(self, pause):
        try:
            while not self.stopping.wait(pause):
                self.write(1)
        except Exception as e:
            self.fault = e

    def stop(self):
        self.stopping.set()
        self.thread.join()

    def write(self, count):
        """Produces count records and waits for their acks."""
        with self.lock:
            first = len(self.rows)
            for n in range(first, first + count):
                self.send(n)
            self.producer.flush(WAIT_SECONDS_MAX)
            assert len(self.rows) == first + count, f"{self.name}: records were not acked: {self.fault}"

    def send(self, n):
        value, row = (None, {}) if n % 29 == 28 else self.encode(n)  # some are tombstones
        key = (None, b"", b"\xff\x00", b"key %d" % n)[n % 4]
        headers = ([], [("a", b"\x00\xff"), ("a", None), ("ü", b"")], [("trace", b"%d" % n)])[n % 3]
        millis = time.time_ns() // 10**6
        row |= {"kafka_key": key, "kafka_headers": [{"key": k, "value": v} for k, v in headers],
                "kafka_timestamp": dt.datetime.fromtimestamp(0, dt.timezone.utc) + dt.timedelta(milliseconds=millis)}

        def acked(err, message):
            if err:
                self.fault = err
                return
            partition, offset = message.partition(), message.offset()
            self.rows[partition, offset] = row | {"kafka_partition": partition, "kafka_offset": offset}
        self.producer.produce(self.name, value, key, partition=n % PARTITIONS, timestamp=millis, headers=headers, on_delivery=acked)

    def acked(self):
        """Returns the rows of all records that were sent so far."""
        with self.lock:
            assert not self.fault, f"the producer of {self.name} failed: {self.fault!r}"
            return dict(self.rows)

    def state(self):
        """Waits until the table has all records that are acked now, and returns its state."""
        acked = self.acked()

        def complete():
            table = load(self.name)
            ends = offset_ends(table)
            return all(offset < ends.get(partition, 0) for partition, offset in acked) and table
        table = wait_for(f"the rows of {self.name}", complete)
        ends = offset_ends(table)
        return State(table, {(p, o) for p, o in self.acked() if o < ends.get(p, 0)} - self.deleted, set(self.deleted))

    def verify(self):
        tidewater("verify", "-b", BROKER, "--catalog", CATALOG, "--registry", REGISTRY, self.name)
