"""Cutovers and rollbacks without crashes."""
import threading

from confluent_kafka import Consumer
from confluent_kafka.admin import NewPartitions

from clients import Writer, load, progress, results, same, stop
from mirrors import create_high
from processes import becomes, equal, step, until
from relay import PRODUCE

OWN = {"max.message.bytes": "500000", "retention.ms": "999999999"}  # the block replaces one own and one inherited property
BLOCKED = "MSG_SIZE_TOO_LARGE"
WARNINGS = {
    "cutover": ["those with acks=0 lose records", "which prevent a rollback", "These topics still get writes: move.", "To undo that by hand",
                "--entity-name move.orders --add-config 'max.message.bytes=500000' --delete-config compression.type\n"],
    "rollback": ["Nothing can undo these writes", "Stop the source's producers first", "Stop the consumers here", "Without --source-registry",
                 "These groups have committed here", "--entity-name move.orders --add-config 'max.message.bytes=78,compression.type=gzip'\n"],
}


def says(output, *parts):
    for part in parts:
        assert part in output, f"{part!r} is not in: {output}"


def move(old, new):
    """Topics and their groups move here and back twice, while producers write."""
    ledgers = [old.create("move.orders", 3, OWN), old.create("move.zstd", 1, {"compression.type": "zstd"}), create_high(old, "move.high")]
    topics = [ledger.topic for ledger in ledgers]
    properties = [old.properties(topic, only_own=True) for topic in topics]
    new.create_link("mover", "move.")
    new.reaches("mirroring", *topics)
    for verb, source, target in [("cutover", old, new), ("rollback", new, old)] * 2:
        writers, offsets = load(ledgers, source, False, insists=source is new), {}
        for ledger in ledgers:
            ledger.write(source, "abort", "commit", "abort", **{"compression.type": "lz4"})
            offsets[ledger.topic] = source.ends(ledger.topic)
            source.commit("move", ledger.topic, offsets[ledger.topic])
        step(verb)
        progress(writers)  # the move begins under load
        says(new.link(verb, *topics, stderr=True), *WARNINGS[verb])
        stop(writers)
        for ledger in ledgers:
            ledger.refusal(source)
            ledger.check(old, new)
            equal(target.ends(ledger.topic), source.ends(ledger.topic), f"the ends of {ledger.topic}")
            equal(target.committed("move", ledger.topic), offsets[ledger.topic], f"the group in {ledger.topic}")
    equal([old.properties(topic, only_own=True) for topic in topics], properties, "the source's properties")
    new.link("verify")


def obstacles(old, new, ledger):
    """A rollback that its checks refuse changes nothing at the source. The topic is cut over, and has one partition."""
    topic, group = ledger.topic, "obstacles"

    def source():
        return old.ends(topic), old.properties(topic, only_own=True), old.committed(group, topic)

    def refused(cause):
        step(f"no rollback: {cause}")
        before = source()
        says(new.link("rollback", topic, "--timeout=3s", code=1), cause)
        equal(source(), before, "the source after a refused rollback")
        equal(ledger.refusal(old), BLOCKED, "the source's answer")
        ledger.write(new)
        ledger.check(new)

    ledger.write(new)
    new.commit(group, topic, new.ends(topic))
    with Consumer(old.client | {"group.id": group, "enable.auto.commit": False, "auto.offset.reset": "earliest"}) as member:
        member.subscribe([topic])
        until("the member", lambda: member.poll(1) is not None and member.assignment())
        refused(f"group {group} has members at the source")
    results(old.admin.create_partitions([NewPartitions(topic, 2)]))
    until("the new partition", lambda: len(old.ends(topic)) == 2)
    refused("has 1 partitions here and 2 at the source")


def refusals(old, new):
    """A move that cannot be exact fails, and leaves one side writable."""
    late, grown, raced = (old.create(f"refusals.{name}", 1, OWN) for name in ("late", "grown", "raced"))
    new.create_link("mover", "refusals.")
    new.reaches("mirroring", late.topic, grown.topic, raced.topic)

    step("an open transaction outlasts the time-out")
    writer = Writer(late, old, True)
    writer.send()
    says(new.link("cutover", late.topic, "--timeout=2s", code=1), "open transaction", f"still get writes: {late.topic}\n")
    assert writer.finish("commit")
    step("the source does not become quiet")
    writers = load([late], old, False)
    assert "quiet" in new.link("cutover", late.topic, "--when-quiet=4s", "--timeout=5s", code=1)
    progress(writers)
    step("the source becomes quiet")
    threading.Timer(4, writers[0].stopping.set).start()
    new.link("cutover", late.topic, "--when-quiet=4s")
    stop(writers)
    equal(writers[0].errors, [], "the errors of the producer that the cutover must wait for")
    late.check(old, new)
    becomes(new.topics_metric, {"cut-over": 1, "mirroring": 2}, "the metric")
    obstacles(old, new, late)

    step("the source grows after a cutover without a block")
    new.link("cutover", grown.topic, "--no-block")
    for side in new, new, old:
        grown.write(side)
    until("the report", lambda: "grown" in new.describe("cause")[grown.topic])
    assert "foreign record" in new.link("rollback", grown.topic, code=1)
    equal(old.ends(grown.topic), [Writer.BATCH], "the source's end")

    step("a foreign record arrives just before the first write of a rollback")
    new.link("cutover", raced.topic)
    raced.write(new)
    before = new.read(raced.topic)

    def race(key, request, deliver):
        if key == PRODUCE:
            raced.write(old)
        return deliver()
    old.relay.intercept = race
    assert "foreign record" in new.link("rollback", raced.topic, code=1)
    equal(raced.refusal(old), BLOCKED, "the source's answer")
    same(new.read(raced.topic), before, raced.topic)
    raced.write(new)
