import json
import os

from confluent_kafka import KafkaException, Producer


def delivered(error, record):
    if error:
        raise KafkaException(error)
    print("produced at offset", record.offset())


producer = Producer({"bootstrap.servers": os.getenv("BROKERS", "127.0.0.1:9092"), "enable.idempotence": True})
producer.produce("orders", key="ada", value=json.dumps({"id": 1, "amount": 45.5}), on_delivery=delivered)
producer.flush()
