"""Parts in which the link only reads."""
import json
import os

from confluent_kafka import ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import NewPartitions, NewTopic, OffsetSpec

from clients import Writer, load, progress, results, same, stop
from processes import PATIENCE, becomes, equal, kill, step, until
from relay import FETCH, WRITES

HIGH = 5_000_000_000  # above 2^32


def create_high(old, topic):
    """Creates a topic whose first offset is HIGH. Kafka takes that from the name of the first segment."""
    for data in old.data:
        (data / f"{topic}-0").mkdir()
        (data / f"{topic}-0" / f"{HIGH:020}.log").touch()
    ledger = old.create(topic)
    equal(old.ends(topic), [HIGH], "the end of the new topic")
    return ledger


def create_compacted(old, topic):
    """Lets Kafka compact transactions, and then turns compaction off, so that both sides stay equal."""
    ledger = old.create(topic, 1, {"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0"})
    ledger.write(old, *["commit", "abort", "commit"] * 4)
    until("Kafka's cleaner", lambda: ledger.write(old) or len(old.read(topic)) < 20)
    old.alter(topic, {"min.compaction.lag.ms": "86400000", "segment.ms": "86400000"})


def mirror(old, new):
    """Records, topics, partitions, properties, log starts and groups follow, for a user who may only read."""
    create_compacted(old, "mirror.compacted")
    codecs, busy, high = old.create("mirror.codecs", 2), old.create("mirror.transactions", 3), create_high(old, "mirror.high")
    stamped, trimmed = old.create("mirror.stamped", 1, {"message.timestamp.type": "LogAppendTime"}), old.create("mirror.trimmed")
    for codec in "none", "gzip", "snappy", "lz4", "zstd":
        for ledger in codecs, stamped, trimmed, high:
            ledger.write(old, **{"compression.type": codec})
    old.trim(trimmed.topic, Writer.BATCH + 2)  # inside a batch
    old.commit("billing", codecs.topic, [7, 11])
    writers = load([busy, busy, high], old, True) + load([busy], old, False)
    progress(writers)
    topics = [ledger.topic for ledger in (codecs, busy, high, stamped, trimmed)] + ["mirror.compacted"]

    plan = json.loads(new.create_link("reader", "mirror.", "--dry-run", "--format=json"))
    equal({t["name"]: t["partitions"] for t in plan["topics"]}, {t: len(old.partitions(t)) for t in topics}, "the dry run")
    equal({t.get("cause") for t in plan["topics"]}, {"a cutover will need AlterConfigs on the topic at the source"}, "the missing right")
    assert not new.admin.list_topics(timeout=30).topics.keys() & topics, "the dry run has created topics"
    new.create_link("reader", "mirror.")
    new.catches_up(codecs.topic)
    step("the link copies; kill a broker under load")
    for side in [new] + [old] * (old.count > 1):
        kill(side.running[0])
        progress(writers)
        side.start()
    progress(writers)
    stop(writers)
    new.catches_up(*topics)
    for ledger in codecs, busy, high, stamped:
        ledger.check(old, new)
    for topic in trimmed.topic, "mirror.compacted":
        same(new.read(topic), old.read(topic), topic)
    for topic in topics:
        becomes(lambda: new.starts(topic), old.starts(topic), f"the start of {topic}")
        for name in "retention.ms", "cleanup.policy", "message.timestamp.type", "max.message.bytes":
            equal(new.properties(topic)[name], old.properties(topic)[name], f"{name} of {topic}")
    step(f"the records are equal; a producer here gets {codecs.refusal(new)}")

    equal(new.committed("billing", codecs.topic), [7, 11], "the group")
    for offsets in [20, 21], [3, 4]:
        old.commit("billing", codecs.topic, offsets)
        equal(new.committed("billing", codecs.topic), offsets, "the group, right after its commit at the source")
    later = old.create("mirror.later")
    results(old.admin.create_partitions([NewPartitions(codecs.topic, 3)]))
    codecs.partitions = 3
    until("the new partition", lambda: len(old.ends(codecs.topic)) == 3)
    old.alter(codecs.topic, {"retention.ms": "999999999"})
    old.trim(trimmed.topic, 18)
    for ledger in later, codecs:
        ledger.write(old)
        new.catches_up(ledger.topic)
        ledger.check(old, new)
    becomes(lambda: new.properties(codecs.topic)["retention.ms"], "999999999", "the changed property")
    becomes(lambda: new.starts(trimmed.topic), [18], "the start of an idle topic")
    becomes(lambda: new.describe("lag"), dict.fromkeys(topics + [later.topic], 0), "the lag")
    verified = {words[0]: int(words[1]) for words in map(str.split, new.link("verify").splitlines()[1:])}
    equal(verified, {t: len(old.read(t)) for t in topics + [later.topic]}, "the records that verify has compared")
    equal(old.relay.keys & (WRITES | {FETCH}), {FETCH}, "the kinds of requests")
    assert "AlterConfigs" in new.link("cutover", later.topic, code=1)
    later.write(old)


def damage(old, new):
    """While Tidewater is down, the source loses records in several ways. Each stops its topic alone, and nothing is deleted."""
    causes = {"shorter": "diverged", "rewritten": "diverged", "recreated": "recreated", "deleted": "has deleted the topic", "overtaken": "10 to 16"}
    ledgers = {name: old.create(f"damage.{name}") for name in [*causes, "healthy"]}
    segments = [old.data[0] / f"damage.{name}-0" / f"{0:020}.log" for name in ("shorter", "rewritten")]
    for _ in range(2):
        sizes = [segment.stat().st_size for segment in segments]
        for ledger in ledgers.values():
            ledger.write(old)
    new.create_link("reader", "damage.", "--tiered")
    new.catches_up(*(ledger.topic for ledger in ledgers.values()))
    before = {name: old.read(f"damage.{name}") for name in causes}
    old.commit("damage", "damage.healthy", [4])
    until("the copy of the group", lambda: "damage" in [g.group_id for g in new.admin.list_consumer_groups().result(30).valid])
    old.kill()
    equal(new.committed("damage", "damage.healthy"), [4], "the group, without its source")
    new.kill()
    for segment, size in zip(segments, sizes):
        os.truncate(segment, size)
    old.start()
    becomes(lambda: old.ends("damage.shorter"), [Writer.BATCH], "the truncated log")
    results(old.admin.delete_topics(["damage.recreated", "damage.deleted"]))
    until("the new topic", lambda: old.create("damage.recreated"))
    for name in ["rewritten", "recreated", "overtaken", "healthy"] * 3:
        ledgers[name].write(old)
    old.trim("damage.overtaken", 17)

    new.start()
    new.reaches("stopped", *(f"damage.{name}" for name in causes))
    for name, word in causes.items():
        cause = new.describe("cause")[f"damage.{name}"]
        step(f"{name}: {cause}")
        assert word in cause and "tidewater link" in cause, cause
        same(new.read(f"damage.{name}"), before[name], name)
    new.link("verify", "damage.rewritten", code=1)
    new.link("resume", "damage.overtaken", "--accept-gap")
    new.catches_up("damage.healthy", "damage.overtaken")
    ledgers["healthy"].check(old, new)
    same(new.read("damage.overtaken"), before["overtaken"] | old.read("damage.overtaken"), "after the gap")
    new.link("cutover", "damage.deleted", "--force")
    ledgers["deleted"].write(new)
    ledgers["deleted"].check(new)


def many(old, new):
    """1,000 topics and 1,000 groups follow. They would slow down other parts, so this is the last one."""
    ends = {f"many.{n}": 1 + n % 5 for n in range(1000)}
    results(old.admin.create_topics([NewTopic(topic, 1, 1) for topic in ends]))
    producer = Producer(old.client | {"enable.idempotence": True})
    for topic, end in ends.items():
        for _ in range(end):
            producer.produce(topic, topic)
    equal(producer.flush(PATIENCE), 0, "records without an ack")
    for topic, end in ends.items():
        old.commit(topic, topic, [end])
    step("create the link")
    new.create_link("reader", "many.")
    until("the groups", lambda: ends.keys() <= {g.group_id for g in new.admin.list_consumer_groups().result(30).valid})
    request = {TopicPartition(topic, 0): OffsetSpec.latest() for topic in ends}
    becomes(lambda: [o.offset for o in results(new.admin.list_offsets(request))], list(ends.values()), "the ends")
    new.link("verify")
    new.link("delete")  # so that the copies answer, and not the source
    for topic, end in ends.items():
        group, = results(new.admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(topic)]))
        equal([(p.topic, p.offset) for p in group.topic_partitions], [(topic, end)], "the offsets of a group")
