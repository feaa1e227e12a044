import os

from confluent_kafka import Consumer, KafkaException

consumer = Consumer({
    "bootstrap.servers": os.getenv("BROKERS", "127.0.0.1:9092"),
    "group.id": "billing",
    "auto.offset.reset": "earliest",
})
consumer.subscribe(["orders"])
try:
    while True:
        record = consumer.poll(1)
        if record is None:
            continue
        if record.error():
            raise KafkaException(record.error())
        print("consumed", record.value().decode(), flush=True)
except KeyboardInterrupt:
    pass
finally:
    consumer.close()  # commits the offsets, and leaves the group
