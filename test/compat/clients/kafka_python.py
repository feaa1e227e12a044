"""kafka-python's public features, each once."""
import threading
import time

from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, OffsetAndMetadata, TopicPartition
from kafka.admin import ConfigResource, ConfigResourceType, NewPartitions, NewTopic
from kafka.errors import TopicAlreadyExistsError, UnknownTopicOrPartitionError

from case import BROKERS, REPLICAS, case, equal, main, name, until

admin = KafkaAdminClient(bootstrap_servers=BROKERS)


def topic(text, partitions=1, **configs):
    t = name(text)
    admin.create_topics([NewTopic(name=t, num_partitions=partitions, replication_factor=REPLICAS, topic_configs=configs)])
    return t


def produce(t, n, **options):
    p = KafkaProducer(bootstrap_servers=BROKERS, **options)
    sent = [p.send(t, key=b"k%d" % i, value=b"v%d" % i, headers=[("h", b"x")]) for i in range(n)]
    p.flush(60)
    got = [f.get(60) for f in sent]
    p.close()
    return got


def consume(n, *topics, **options):
    # A subscription that comes while the client is asking for metadata waits for the next time that it asks.
    c = KafkaConsumer(*topics, bootstrap_servers=BROKERS, auto_offset_reset="earliest", metadata_max_age_ms=3000, **options)
    got = []

    def enough():
        for records in c.poll(500).values():
            got.extend(records)
        return len(got) >= n

    until(60, enough)
    return c, got


@case
def codecs():
    for codec in (None, "gzip", "lz4", "snappy", "zstd"):
        t = topic("codec-%s" % codec)
        produce(t, 50, compression_type=codec)
        c, got = consume(50, t)
        c.close()
        equal([r.value for r in got], [b"v%d" % i for i in range(50)])
        equal(got[0].headers, [("h", b"x")])


@case
def acks():
    t = topic("acks")
    for a in (0, 1, "all"):
        produce(t, 5, acks=a, enable_idempotence=False)
    c, got = consume(15, t)
    c.close()
    equal(len(got), 15)


@case
def idempotent():
    t = topic("idempotent")
    produce(t, 500, enable_idempotence=True)
    c, got = consume(500, t)
    c.close()
    equal([r.offset for r in got], list(range(500)))


@case
def transaction():
    t = topic("transaction")
    p = KafkaProducer(bootstrap_servers=BROKERS, transactional_id=name("txn"))
    p.init_transactions()
    for commit in (False, True):
        p.begin_transaction()
        p.send(t, b"committed" if commit else b"aborted")
        p.commit_transaction() if commit else p.abort_transaction()
    p.close()
    c, got = consume(1, t, isolation_level="read_committed")
    c.close()
    equal([r.value for r in got], [b"committed"])


@case
def group_takes_turns():
    t, g = topic("group", 4), name("group")
    produce(t, 100)
    c, got = consume(100, t, group_id=g, enable_auto_commit=False)
    c.commit()
    described = admin.describe_groups([g])
    c.close()
    if "Stable" not in str(described):
        raise AssertionError(described)
    produce(t, 10)
    c, got = consume(10, t, group_id=g)
    c.close()
    equal(len(got), 10)


@case
def two_members_share():
    t, g = topic("two", 4), name("two")
    shares, enough = [0, 0], threading.Event()

    def member(i):
        c = KafkaConsumer(t, bootstrap_servers=BROKERS, group_id=g, metadata_max_age_ms=3000)
        while not enough.is_set():
            c.poll(500)
            shares[i] = len(c.assignment())
        c.close()

    both = [threading.Thread(target=member, args=(i,)) for i in range(2)]
    for m in both:
        m.start()
    try:
        until(60, lambda: shares == [2, 2])
    finally:
        enough.set()
        for m in both:
            m.join()


@case
def offsets():
    t = topic("offsets")
    produce(t, 10)
    p = TopicPartition(t, 0)
    c = KafkaConsumer(bootstrap_servers=BROKERS, group_id=name("offsets"))
    c.assign([p])
    equal(c.beginning_offsets([p]), {p: 0})
    equal(c.end_offsets([p]), {p: 10})
    equal(c.offsets_for_times({p: 0})[p].offset, 0)
    equal(c.offsets_for_times({p: int(time.time() * 1000) + 10**9}), {p: None})
    c.commit({p: OffsetAndMetadata(7, "note", -1)})
    equal(c.committed(p), 7)
    equal(c.committed(p, metadata=True).metadata, "note")
    c.seek(p, 3)
    equal(until(30, lambda: c.poll(500))[p][0].offset, 3)
    c.close()


@case
def topics():
    t = topic("topics", 2)
    try:
        admin.create_topics([NewTopic(name=t, num_partitions=1, replication_factor=1)])
        raise AssertionError("made twice")
    except TopicAlreadyExistsError:
        pass
    admin.create_partitions({t: NewPartitions(total_count=5)})
    described = admin.describe_topics([t])[0]
    equal(len(described["partitions"]), 5)
    if t not in admin.list_topics():
        raise AssertionError("not listed")
    admin.delete_topics([t])
    try:
        admin.delete_topics([t])
        raise AssertionError("deleted twice")
    except UnknownTopicOrPartitionError:
        pass


@case
def configs():
    t = topic("configs", **{"retention.ms": "3600000"})
    r = ConfigResource(ConfigResourceType.TOPIC, t)
    until(10, lambda: "3600000" in str(admin.describe_configs([r])))
    admin.alter_configs([ConfigResource(ConfigResourceType.TOPIC, t, configs={"retention.ms": "7200000"})])
    until(10, lambda: "7200000" in str(admin.describe_configs([r])))
    if t not in str(admin.list_config_resources()):
        raise AssertionError("the topic is not listed")


@case
def described_in_pages():
    t = topic("pages", 3)
    got = admin.describe_topic_partitions([t], response_partition_limit=2)
    if t not in str(got):
        raise AssertionError(got)


@case
def delete_records():
    t = topic("trim")
    produce(t, 10)
    p = TopicPartition(t, 0)
    admin.delete_records({p: 4})
    c = KafkaConsumer(bootstrap_servers=BROKERS)
    equal(c.beginning_offsets([p]), {p: 4})
    c.close()


@case
def groups():
    t, g = topic("groups"), name("groups")
    produce(t, 5)
    c, _ = consume(5, t, group_id=g)
    c.close()
    if g not in str(admin.list_groups()):
        raise AssertionError("not listed")
    if "5" not in str(admin.list_group_offsets({g: None})):
        raise AssertionError("no offset")
    admin.alter_group_offsets(g, {TopicPartition(t, 0): OffsetAndMetadata(2, "", -1)})
    if "offset=2" not in str(admin.list_group_offsets({g: None})):
        raise AssertionError("the offset was not set")
    admin.delete_group_offsets(g, [TopicPartition(t, 0)])
    admin.delete_groups([g])
    if g in str(admin.list_groups()):
        raise AssertionError("still listed")


@case
def cluster():
    equal(len(admin.describe_cluster()["brokers"]) >= REPLICAS, True)
    admin.describe_log_dirs()
    admin.describe_metadata_quorum()
    admin.describe_features()


@case
def api_versions():
    admin.api_versions()


@case
def leaders_and_moves():
    t = topic("moves")
    admin.elect_leaders(0, {t: [0]}, raise_errors=False)
    admin.list_partition_reassignments()


@case
def producers_and_transactions():
    t = topic("producers")
    produce(t, 3, enable_idempotence=True)
    admin.describe_producers([TopicPartition(t, 0)])
    admin.list_transactions()


@case
def acls():
    from kafka.admin import ACLFilter, ACLOperation, ACLPermissionType, ACLResourcePatternType, ResourcePatternFilter, ResourceType
    from kafka.errors import SecurityDisabledError

    everything = ResourcePatternFilter(ResourceType.TOPIC, None, ACLResourcePatternType.ANY)
    f = ACLFilter(None, None, ACLOperation.ANY, ACLPermissionType.ANY, everything)
    try:
        admin.describe_acls(f)
    except SecurityDisabledError:
        pass


@case
def scram_users():
    admin.describe_user_scram_credentials()


main()
admin.close()
