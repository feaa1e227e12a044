"""Cutovers and rollbacks without crashes."""
from clients import Writer, load, progress, same, stop
from mirrors import create_high
from processes import equal, step, until
from relay import PRODUCE

OWN = {"max.message.bytes": "500000", "retention.ms": "999999999"}  # the block replaces one own and one inherited property
BLOCKED = "MSG_SIZE_TOO_LARGE"


def move(old, new):
    """Topics and their groups move here and back twice, while producers write."""
    ledgers = [old.create("move.orders", 3, OWN), old.create("move.zstd", 1, {"compression.type": "zstd"}), create_high(old, "move.high")]
    topics = [ledger.topic for ledger in ledgers]
    properties = [old.properties(topic, only_own=True) for topic in topics]
    new.create_link("mover", "move.")
    new.reaches("mirroring", *topics)
    for verb, source, target in [("cutover", old, new), ("rollback", new, old)] * 2:
        writers, offsets = load(ledgers, source, False), {}
        for ledger in ledgers:
            ledger.write(source, "abort", "commit", "abort", **{"compression.type": "lz4"})
            offsets[ledger.topic] = source.ends(ledger.topic)
            source.commit("move", ledger.topic, offsets[ledger.topic])
        step(verb)
        new.link(verb, *topics)
        stop(writers)
        for ledger in ledgers:
            ledger.refusal(source)
            ledger.check(old, new)
            equal(target.ends(ledger.topic), source.ends(ledger.topic), f"the ends of {ledger.topic}")
            equal(target.committed("move", ledger.topic), offsets[ledger.topic], f"the group in {ledger.topic}")
    equal([old.properties(topic, only_own=True) for topic in topics], properties, "the source's properties")
    new.link("verify")


def refusals(old, new):
    """A move that cannot be exact fails, and leaves one side writable."""
    late, grown, raced = (old.create(f"refusals.{name}", 1, OWN) for name in ("late", "grown", "raced"))
    new.create_link("mover", "refusals.")
    new.reaches("mirroring", late.topic, grown.topic, raced.topic)

    step("an open transaction outlasts the time-out")
    writer = Writer(late, old, True)
    writer.send()
    assert "open transaction" in new.link("cutover", late.topic, "--timeout=2s", code=1)
    assert writer.finish("commit")
    step("the source does not become quiet")
    writers = load([late], old, False)
    assert "quiet" in new.link("cutover", late.topic, "--when-quiet=4s", "--timeout=5s", code=1)
    progress(writers)
    stop(writers)
    new.catches_up(late.topic)
    late.check(old, new)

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
