"""A broker by Testcontainers' module, in both ways that it knows."""
import os

from confluent_kafka import Consumer, Producer
from testcontainers.community.kafka import KafkaContainer

for kafka in (KafkaContainer(os.environ["IMAGE"]), KafkaContainer(os.environ["IMAGE"]).with_kraft()):
    with kafka:
        brokers = {"bootstrap.servers": kafka.get_bootstrap_server(), "log_level": 0}
        p = Producer(brokers)
        p.produce("greetings", b"hello")
        assert p.flush(30) == 0
        c = Consumer({**brokers, "group.id": "readers", "auto.offset.reset": "earliest"})
        c.subscribe(["greetings"])
        assert c.poll(30).value() == b"hello"
        c.close()
print("python: KafkaContainer, and with_kraft")
