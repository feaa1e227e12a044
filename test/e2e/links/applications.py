"""Applications, clients and engines on mirror topics."""
import collections
import glob
import json
import os
import pathlib
import re
import shlex
import shutil
import signal
import sysconfig

import duckdb
from confluent_kafka import Consumer, Producer
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import SerializationContext

from clients import load, progress, same, stop
from moves import says
from processes import JAVA, PATIENCE, becomes, equal, jars, kill, run, start, step, until
from servers import BINARY, Tidewater


def guide(old, new):
    """Runs each command of docs/operations/from-kafka.md. A group moves here and back, and reads each record once."""
    page = pathlib.Path("docs/operations/from-kafka.md").read_text()
    page = page.replace("kafka-1.example:9092", old.brokers).replace("broker-1.example:9092", new.brokers)
    commands, seen = re.findall(r"^ *\$ (.*)", page, re.M), []
    (new.dir / "brokers.yaml").write_text(re.search(r"```yaml\n(.*?)```", page, re.S)[1])
    new.kill()
    new.start("--config", new.dir / "brokers.yaml")

    def follow(*parts):
        for part in parts:
            assert part in commands[0], f"the next command of the page is {commands[0]}"
            print(run(BINARY, *shlex.split(commands.pop(0))[1:]), end="")

    def consume(side, count):
        # With automatic commits, a librdkafka consumer that closes can skip transactions that it has prefetched, also on Kafka alone.
        with Consumer(side.client | {"group.id": "guide", "enable.auto.commit": False, "auto.offset.reset": "earliest"}) as c:
            c.subscribe(["orders"])
            for _ in range(count):
                m = c.poll(PATIENCE)
                assert m is not None, "the group has skipped records"
                seen.append(m.value())
                c.commit(m, asynchronous=False)

    orders = old.create("orders", 2)
    writers = load([orders], old, True)
    follow("--dry-run", "link create")
    consume(old, 33)
    until("the first copies", lambda: all(new.ends("orders")))
    follow("link describe", "link verify")
    consume(new, 33)
    stop(writers)
    follow("link cutover")
    orders.write(new, "commit", "abort", "commit")
    consume(new, len(orders.acked) - len(seen) - 7)
    follow("link rollback")
    orders.write(old, "commit")
    consume(old, len(orders.acked) - len(seen))
    equal(sorted(seen), sorted(orders.acked), "the records that the group has read")
    new.link("cutover", "orders")
    orders.check(old, new)
    follow("link delete", "trusted.producers")
    equal(commands, [], "the commands that were not run")
    orders.write(new)
    orders.check(new)
    equal({len(p.replicas) for p in new.admin.list_topics(timeout=30).topics["orders"].partitions.values()}, {3}, "the replicas")


def streams(old, new):
    """An exactly-once application with state moves here and back. Each key's results must be 1, 2, 3 and so on, up to its count."""
    libs, output = jars("streams", "test/e2e/java/pom.xml"), "flights_by_carrier_classic"
    run("javac", "-J-XX:TieredStopAtLevel=1", "-cp", libs, "-d", new.dir, "test/e2e/java/Streams.java")
    flights = old.create("flights_java", 2)
    old.create(output, 2)
    topics = [flights.topic, output, "e2e-classic-counts-changelog", "e2e-classic-counts-repartition"]
    new.create_link("mover", "flights_,e2e-classic-")

    def count(side):
        return start(new.dir / "streams.log", *JAVA, "-cp", f"{libs}:{new.dir}", "Streams", "count", "classic", side.brokers, new.dir / "state")

    for side, verb, how in (old, "cutover", signal.SIGTERM), (new, "rollback", signal.SIGKILL):
        writers, application = load([flights], side, True), count(side)
        progress(writers)
        sent = len(flights.acked)
        until("results", lambda: len(side.read(output)) >= sent)
        kill(application, how=how)
        progress(writers)  # the other side must count these
        stop(writers)
        step(f"{verb} after {len(side.read(output))} of {len(flights.acked)} results")
        until("the internal topics", lambda: new.describe("state").keys() == set(topics))
        new.link(verb, *topics)
    application = count(old)
    flights.write(old, "commit")
    until("all results", lambda: len(old.read(output)) >= len(flights.acked))
    kill(application, how=signal.SIGTERM)
    got, totals = collections.defaultdict(list), collections.Counter(json.loads(value)["carrier"] for value in flights.acked)
    for _, r in sorted(old.read(output).items()):
        got[r.key.decode()].append(int.from_bytes(r.value, "big"))
    same(got, {carrier: list(range(1, total + 1)) for carrier, total in totals.items()}, "the counts")
    new.catches_up(output)
    same(new.read(output), old.read(output), output)


def create_gaps(old, topic):
    """Lets Kafka compact away the first, two middle and the last record of three batches. Returns the lines that a reader must print."""
    old.create(topic, 1, {"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0"})
    producer = Producer(old.client | {"enable.idempotence": True, "linger.ms": 1000})
    producer.list_topics(topic, PATIENCE)

    def batch(*keys):
        for key in keys:
            producer.produce(topic, "value", f"gaps-{key}", 0)
        equal(producer.flush(PATIENCE), 0, "records without an ack")

    for base in 0, 6, 12:
        batch(0, base + 1, 0, 0, base + 4, 0)
    batch(0)
    # New keys roll the segment, and leave nothing more to compact.
    becomes(lambda: batch(*old.ends(topic)) or [offset for _, offset in old.read(topic)][:7], [1, 4, 7, 10, 13, 16, 18], "Kafka's cleaner")
    old.alter(topic, {"min.compaction.lag.ms": "86400000", "segment.ms": "86400000"})
    return lines(old, topic)


def lines(side, topic):
    return [f"{offset} {r.key.decode()}" for (_, offset), r in side.read(topic).items()]


def clients(old, new):
    """The readers of test/compat read transactions, wait at an aborted one, and then get the next records. They also read batches with gaps."""
    tools = pathlib.Path(os.environ.get("XDG_CACHE_HOME", pathlib.Path.home() / ".cache")) / "tidewater-compat"
    run("go", "run", "./test/compat", "-only=histories", "-prepare", "-tools", tools, timeout=None)
    programs = {client: program for program, names in [
        ([tools / "readers/readers"], ["kafka-go", "franz-go", "sarama"]),
        ([tools / "venv/bin/python", tools / "readers.py"], ["kafka-python", "aiokafka", "confluent-python"]),
        (["node", tools / "readers.js"], ["kafkajs", "confluent-javascript"]),
        (JAVA + ["-cp", jars(), tools / "Reader.java"], ["java"]),
    ] for client in names}
    ledger, compacted = old.create("clients"), "clients.compacted"
    kept = create_gaps(old, compacted)
    new.create_link("reader", "clients")
    new.catches_up(ledger.topic, compacted)
    for first in True, False, False:
        ledger.write(old, "abort", "commit", "commit", "abort", "abort", "commit", "abort")
        new.catches_up(ledger.topic)
        ledger.check(old)
        for client, program in programs.items() if first else ():
            start(new.dir / client, *program, client, new.brokers, ledger.topic, compacted)
        want = lines(old, ledger.topic)
        for client in programs:  # kafka-go also prints markers, which have other keys
            becomes(lambda: re.findall(r"^\d+ key-\d$", (new.dir / client).read_text(), re.M), want, client)
            becomes(lambda: re.findall(r"^\d+ gaps-\d+$", (new.dir / client).read_text(), re.M), kept, f"{client} on {compacted}")
    step(f"{', '.join(programs)} read the same {len(want + kept)} records")


def query(new, sql):
    with duckdb.connect(config={"allow_unsigned_extensions": "true"}) as db:
        for e in "avro", "httpfs", "iceberg":
            db.load_extension(glob.glob(f"{sysconfig.get_path('purelib')}/duckdb_extension_{e}/extensions/*/{e}.duckdb_extension")[0])
        try:
            db.execute(f"ATTACH '' AS tidewater (TYPE iceberg, ENDPOINT 'http://{new.nodes[0]['catalog']}', AUTHORIZATION_TYPE 'none')")
            return db.execute(sql).fetchall()
        except duckdb.Error as e:
            return e


def source_registry(old):
    """Starts a registry for the source, and returns its URL. Karapace has no package, so by default it is another Tidewater's."""
    other = Tidewater("registry", old)
    host, port = other.nodes[0]["registry"].split(":")
    if karapace := os.environ.get("KARAPACE"):  # the command that starts it
        start(other.dir / "karapace.log", "env", f"KARAPACE_BOOTSTRAP_URI={old.brokers}", f"KARAPACE_HOST={host}", f"KARAPACE_PORT={port}",
              f"KARAPACE_ADVERTISED_HOSTNAME={host}", "KARAPACE_KARAPACE_REGISTRY=true", *shlex.split(karapace))
    else:
        other.start()
    url = f"http://{host}:{port}"
    # This schema takes the first id, so a copy that assigns its own ids would get other ones.
    until("the registry", lambda: run("curl", "-sf", "--json", json.dumps({"schema": '"long"'}), f"{url}/subjects/unrelated/versions"))
    return url


def tables(old, new):
    """DuckDB reads transactions of Avro records as a table: also with a schema that is newer than the link, and after a restore."""
    url, topic = source_registry(old), old.create("payments", 2).topic
    context, fields = SerializationContext(topic, "value"), [{"name": "id", "type": "long"}]
    producer = Producer(old.client | {"transactional.id": topic})
    producer.init_transactions(PATIENCE)

    def write(field):
        fields.append({"name": field, "type": ["null", "string"], "default": None})
        encode = AvroSerializer(SchemaRegistryClient({"url": url}), json.dumps({"type": "record", "name": "Payment", "fields": fields}))
        for end in producer.commit_transaction, producer.abort_transaction, producer.commit_transaction:
            producer.begin_transaction()
            for n in range(20):
                producer.produce(topic, encode({"id": 100 * len(fields) + n, field: f"{field} {n}"}, context), partition=n % 2)
            producer.flush(PATIENCE)
            end(PATIENCE)

    def decode(side, registry):
        value = AvroDeserializer(SchemaRegistryClient({"url": registry}))
        return [at + tuple(value(r.value, context).get(f["name"]) for f in fields) for at, r in sorted(side.read(topic).items())]

    def check(count):
        becomes(lambda: len(old.read(topic)), count, "the source's records")
        want, columns = decode(old, url), ", ".join(f["name"] for f in fields)
        sql = f"SELECT kafka_partition, kafka_offset, {columns} FROM tidewater.topics.{topic} ORDER BY 1, 2"
        becomes(lambda: query(new, sql), want, "the table")
        equal(decode(new, "http://" + new.nodes[0]["registry"]), want, "the records, with the copied schemas")
        step(f"the table has the {count} committed records")
        return sql, want

    write("payer")
    old.trim(topic, 3)
    new.create_link("reader", topic, "--table", "--source-registry", url)
    check(37)
    write("note")
    select, rows = check(77)
    step("lose the disk, and restore")
    new.kill()
    shutil.rmtree(new.dir / "data-0")
    run(BINARY, "restore", "--data-dir", new.dir / "data-0", "--take-over", *new.bucket)
    write("currency")
    old.relay.reset()
    new.start()
    new.reaches("paused", topic)
    becomes(lambda: query(new, select), rows, "the restored table, before the link can copy again")
    equal(old.relay.keys, set(), "the requests of a restored link")
    new.link("resume")
    check(117)
    new.link("verify")

    step("no rollback of a record whose schema the source lacks")
    new.link("alter", "--keys=mover", "--source-registry=")  # a registry that follows accepts no schema
    new.link("cutover", topic)
    fields.append({"name": "fee", "type": ["null", "string"], "default": None})
    registry, moved = SchemaRegistryClient({"url": "http://" + new.nodes[0]["registry"]}), Producer(new.client)
    serialize = AvroSerializer(registry, json.dumps({"type": "record", "name": "Payment", "fields": fields}))
    moved.produce(topic, serialize({"id": 1}, context), partition=0)
    equal(moved.flush(PATIENCE), 0, "records without an ack")
    new.link("alter", "--source-registry", url)
    before = old.ends(topic), old.properties(topic)
    says(new.link("rollback", topic, code=1), "names a schema that the source's registry lacks")
    equal((old.ends(topic), old.properties(topic)), before, "the source after a refused rollback")
