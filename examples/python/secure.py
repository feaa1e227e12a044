import os

from confluent_kafka import KafkaException, Producer


def delivered(error, record):
    if error:
        raise KafkaException(error)
    print("produced at offset", record.offset())


producer = Producer({
    "bootstrap.servers": os.getenv("BROKERS", "127.0.0.1:9092"),
    "security.protocol": "SASL_SSL",
    "ssl.ca.location": os.environ["KAFKA_CA"],
    "sasl.mechanism": "SCRAM-SHA-512",
    "sasl.username": os.environ["KAFKA_USER"],
    "sasl.password": os.environ["KAFKA_PASSWORD"],
})
producer.produce("orders", '{"id": 2}', on_delivery=delivered)
producer.flush()
