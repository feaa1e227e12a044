"""librdkafka's features, by confluent-kafka for Python, each once."""
import time

from confluent_kafka import (Consumer, ConsumerGroupTopicPartitions, ElectionType, IsolationLevel, KafkaException, Producer, TopicCollection,
                             TopicPartition)
from confluent_kafka import admin as adm
from confluent_kafka.admin import AdminClient, ConfigResource, NewPartitions, NewTopic, OffsetSpec

from case import BROKERS, REPLICAS, case, equal, main, name, until

admin = AdminClient({"bootstrap.servers": BROKERS})


def done(futures):
    return {k: f.result(60) for k, f in futures.items()}


def topic(text, partitions=1, **configs):
    t = name("rd-" + text)
    done(admin.create_topics([NewTopic(t, partitions, REPLICAS, config=configs)]))
    time.sleep(1)  # until every broker has heard of it
    return t


def produce(t, n, **options):
    failed = []
    p = Producer({"bootstrap.servers": BROKERS, **options})
    for i in range(n):
        p.produce(t, b"v%d" % i, b"k%d" % i, headers={"h": b"x"}, on_delivery=lambda e, m: failed.append(e) if e else None)
    equal(p.flush(60), 0)
    equal(failed, [])


def consumer(**options):
    options = {"bootstrap.servers": BROKERS, "group.id": name("rd"), "auto.offset.reset": "earliest", **options}
    return Consumer(options)


def read(c, n):
    got, end = [], time.monotonic() + 60
    while len(got) < n and time.monotonic() < end:
        for m in c.consume(n - len(got), 1):
            if m.error():
                raise KafkaException(m.error())
            got.append(m)
    equal(len(got), n)
    return got


@case
def codecs():
    for codec in ("none", "gzip", "snappy", "lz4", "zstd"):
        t = topic("codec-" + codec)
        produce(t, 100, **{"compression.type": codec})
        c = consumer()
        c.subscribe([t])
        equal([m.value() for m in read(c, 100)], [b"v%d" % i for i in range(100)])
        c.close()


@case
def idempotent():
    t = topic("idempotent")
    produce(t, 1000, **{"enable.idempotence": True})
    c = consumer()
    c.subscribe([t])
    equal([m.offset() for m in read(c, 1000)], list(range(1000)))
    c.close()


@case
def transaction():
    t = topic("transaction")
    p = Producer({"bootstrap.servers": BROKERS, "transactional.id": name("rd-txn")})
    p.init_transactions(30)
    c = consumer(**{"isolation.level": "read_committed", "group.id": name("rd-txn-group")})
    for commit in (False, True):
        p.begin_transaction()
        p.produce(t, b"committed" if commit else b"aborted")
        p.send_offsets_to_transaction([TopicPartition(t, 0, 1)], c.consumer_group_metadata(), 30)
        p.commit_transaction(30) if commit else p.abort_transaction(30)
    c.assign([TopicPartition(t, 0, 0)])
    equal([m.value() for m in read(c, 1)], [b"committed"])
    c.close()


def group(kind, **options):
    t, g = topic("group-" + kind, 4), name("rd-group-" + kind)
    produce(t, 100)
    options = {"group.id": g, "enable.auto.commit": False, **options}
    c = consumer(**options)
    c.subscribe([t])
    read(c, 100)
    c.commit(asynchronous=False)
    c.close()
    produce(t, 10)
    c = consumer(**options)
    c.subscribe([t])
    read(c, 10)
    c.close()


@case
def group_classic():
    group("classic")


@case
def group_cooperative():
    group("cooperative", **{"partition.assignment.strategy": "cooperative-sticky"})


@case
def group_static():
    group("static", **{"group.instance.id": "one"})


@case
def group_consumer_protocol():
    group("consumer", **{"group.protocol": "consumer"})


@case
def offsets():
    t = topic("offsets")
    produce(t, 10)
    c = consumer()
    p = TopicPartition(t, 0)
    equal(c.get_watermark_offsets(p, 30), (0, 10))
    equal(c.offsets_for_times([TopicPartition(t, 0, 0)], 30)[0].offset, 0)
    c.commit(offsets=[TopicPartition(t, 0, 7)], asynchronous=False)
    equal(c.committed([p], 30)[0].offset, 7)
    c.assign([TopicPartition(t, 0, 3)])
    equal(read(c, 1)[0].offset(), 3)
    c.close()
    got = done(admin.list_offsets({p: OffsetSpec.latest()}, isolation_level=IsolationLevel.READ_COMMITTED))
    equal(got[p].offset, 10)


@case
def topics():
    t = topic("topics", 2, **{"retention.ms": "3600000"})
    done(admin.create_partitions([NewPartitions(t, 5)]))

    def described():
        return done(admin.describe_topics(TopicCollection([t]), include_authorized_operations=True))[t]

    until(10, lambda: len(described().partitions) == 5)  # brokers hear of it one by one
    d = described()
    equal(len(d.authorized_operations) > 0, True)
    produce(t, 10)
    done(admin.delete_records([TopicPartition(t, 0, 0)]))
    done(admin.delete_topics([t]))


@case
def configs():
    t = topic("configs", **{"retention.ms": "3600000"})
    r = ConfigResource(ConfigResource.Type.TOPIC, t)
    got = list(done(admin.describe_configs([r])).values())[0]
    equal(got["retention.ms"].value, "3600000")
    r.add_incremental_config(adm.ConfigEntry("retention.ms", "7200000", incremental_operation=adm.AlterConfigOpType.SET))
    done(admin.incremental_alter_configs([r]))
    r = ConfigResource(ConfigResource.Type.TOPIC, t)
    until(10, lambda: done(admin.describe_configs([r]))[r]["retention.ms"].value == "7200000")


@case
def groups():
    t, g = topic("groups"), name("rd-groups")
    produce(t, 5)
    c = consumer(**{"group.id": g})
    c.subscribe([t])
    read(c, 5)
    d = done(admin.describe_consumer_groups([g], include_authorized_operations=True))[g]
    equal((len(d.members), d.state.name), (1, "STABLE"))
    equal(len(d.authorized_operations) > 0, True)
    c.commit(asynchronous=False)
    c.close()
    listed = admin.list_consumer_groups().result(60)
    equal(g in [x.group_id for x in listed.valid], True)
    equal(done(admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(g)]))[g].topic_partitions[0].offset, 5)
    done(admin.alter_consumer_group_offsets([ConsumerGroupTopicPartitions(g, [TopicPartition(t, 0, 2)])]))
    done(admin.delete_consumer_groups([g]))


@case
def cluster():
    d = admin.describe_cluster(include_authorized_operations=True).result(60)
    equal(len(d.nodes) >= REPLICAS, True)
    equal(len(d.authorized_operations) > 0, True)


@case
def leaders():
    t = topic("leaders")
    admin.elect_leaders(ElectionType.PREFERRED, [TopicPartition(t, 0)]).result(60)


@case
def acls():
    any_of = adm.AclBindingFilter(adm.ResourceType.ANY, None, adm.ResourcePatternType.ANY, None, None, adm.AclOperation.ANY, adm.AclPermissionType.ANY)
    # Without an authorizer, a broker says so.
    try:
        admin.describe_acls(any_of).result(60)
    except KafkaException as e:
        equal(e.args[0].name(), "SECURITY_DISABLED")


@case
def scram_users():
    admin.describe_user_scram_credentials().result(60)


main()
