"""aiokafka's public features, each once."""
import asyncio

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.admin import AIOKafkaAdminClient, NewPartitions, NewTopic, RecordsToDelete
from aiokafka.admin.config_resource import ConfigResource, ConfigResourceType

from case import BROKERS, REPLICAS, case, equal, main, name


async def topic(text, partitions=1):
    t = name("aio-" + text)
    a = AIOKafkaAdminClient(bootstrap_servers=BROKERS)
    await a.start()
    await a.create_topics([NewTopic(name=t, num_partitions=partitions, replication_factor=REPLICAS)])
    await a.close()
    return t


async def produce(t, n, **options):
    async with AIOKafkaProducer(bootstrap_servers=BROKERS, **{"acks": "all", **options}) as p:
        sent = [await p.send(t, b"v%d" % i, key=b"k%d" % i) for i in range(n)]
        return [await f for f in sent]


async def read(c, n):
    return [await asyncio.wait_for(c.getone(), 60) for _ in range(n)]


def consumer(*topics, **options):
    return AIOKafkaConsumer(*topics, bootstrap_servers=BROKERS, auto_offset_reset="earliest", **options)


@case
async def codecs():
    for codec in (None, "gzip", "snappy", "lz4", "zstd"):
        t = await topic("codec-%s" % codec)
        await produce(t, 50, compression_type=codec)
        async with consumer(t) as c:
            equal([r.value for r in await read(c, 50)], [b"v%d" % i for i in range(50)])


@case
async def idempotent():
    t = await topic("idempotent")
    await produce(t, 300, enable_idempotence=True)
    async with consumer(t) as c:
        equal([r.offset for r in await read(c, 300)], list(range(300)))


@case
async def transaction():
    t, g = await topic("transaction"), name("aio-txn-group")
    async with AIOKafkaProducer(bootstrap_servers=BROKERS, transactional_id=name("aio-txn")) as p:
        try:
            async with p.transaction():
                await p.send_and_wait(t, b"aborted")
                raise KeyError
        except KeyError:
            pass
        async with p.transaction():
            await p.send_and_wait(t, b"committed")
            await p.send_offsets_to_transaction({TopicPartition(t, 0): 1}, g)
    async with consumer(t, isolation_level="read_committed") as c:
        equal([r.value for r in await read(c, 1)], [b"committed"])


@case
async def group_goes_on():
    t, g = await topic("group", 3), name("aio-group")
    await produce(t, 30)
    async with consumer(t, group_id=g, enable_auto_commit=False) as c:
        await read(c, 30)
        await c.commit()
    await produce(t, 5)
    async with consumer(t, group_id=g) as c:
        equal(len(await read(c, 5)), 5)


@case
async def offsets():
    t = await topic("offsets")
    await produce(t, 10)
    p = TopicPartition(t, 0)
    async with consumer(group_id=name("aio-offsets")) as c:
        c.assign([p])
        equal(await c.end_offsets([p]), {p: 10})
        equal(await c.beginning_offsets([p]), {p: 0})
        equal((await c.offsets_for_times({p: 0}))[p].offset, 0)
        await c.commit({p: (7, "note")})
        equal(await c.committed(p), 7)
        c.seek(p, 3)
        equal((await read(c, 1))[0].offset, 3)


@case
async def pattern():
    t = await topic("pattern")
    await produce(t, 3)
    async with consumer(metadata_max_age_ms=3000) as c:
        c.subscribe(pattern="^%s$" % t)
        equal(len(await read(c, 3)), 3)


@case
async def administration():
    t = await topic("admin")
    await produce(t, 10)
    a = AIOKafkaAdminClient(bootstrap_servers=BROKERS)
    await a.start()
    try:
        await a.create_partitions({t: NewPartitions(3)})
        equal(len((await a.describe_topics([t]))[0]["partitions"]), 3)
        r = ConfigResource(ConfigResourceType.TOPIC, t, configs={"retention.ms": "7200000"})
        await a.alter_configs([r])
        if "7200000" not in str(await a.describe_configs([ConfigResource(ConfigResourceType.TOPIC, t)])):
            raise AssertionError("retention.ms was not changed")
        await a.delete_records({TopicPartition(t, 0): RecordsToDelete(before_offset=4)})
        await a.list_consumer_groups()
        await a.describe_cluster()
        await a.delete_topics([t])
    finally:
        await a.close()


main(lambda f: asyncio.run(f()))
