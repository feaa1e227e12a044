"""The Python readers of histories.py. Arguments: CLIENT BROKERS TOPIC..."""
import asyncio
import sys

import aiokafka
import confluent_kafka
import kafka

client, brokers, *topics = sys.argv[1:]
settings = {"bootstrap_servers": brokers, "auto_offset_reset": "earliest", "isolation_level": "read_committed"}


def show(offset, key):
    print(offset, key.decode(), flush=True)


def kafka_python():
    c = kafka.KafkaConsumer(**settings)
    c.assign([kafka.TopicPartition(t, 0) for t in topics])
    for m in c:
        show(m.offset, m.key)


async def aio_kafka():
    async with aiokafka.AIOKafkaConsumer(*topics, **settings) as c:
        async for m in c:
            show(m.offset, m.key)


def confluent():
    c = confluent_kafka.Consumer({"bootstrap.servers": brokers, "group.id": "unused", "enable.auto.commit": False, "check.crcs": True})
    c.assign([confluent_kafka.TopicPartition(t, 0, confluent_kafka.OFFSET_BEGINNING) for t in topics])
    while not (m := c.poll()).error():
        show(m.offset(), m.key())
    sys.exit(m.error())


{"kafka-python": kafka_python, "aiokafka": lambda: asyncio.run(aio_kafka()), "confluent-python": confluent}[client]()
