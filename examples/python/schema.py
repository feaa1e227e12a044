import os

from confluent_kafka import Consumer, Producer
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

SCHEMA = '{"type": "record", "name": "Payment", "fields": [{"name": "amount", "type": "double"}]}'
settings = {"bootstrap.servers": os.getenv("BROKERS", "127.0.0.1:9092")}
registry = SchemaRegistryClient({"url": os.getenv("REGISTRY", "http://127.0.0.1:8081")})
context = SerializationContext("payments", MessageField.VALUE)

# The serializer registers the schema, and puts its id in front of each value.
producer = Producer(settings)
producer.produce("payments", AvroSerializer(registry, SCHEMA)({"amount": 45.5}, context))
producer.flush()

consumer = Consumer({**settings, "group.id": "payments", "auto.offset.reset": "earliest"})
consumer.subscribe(["payments"])
payment = AvroDeserializer(registry)(consumer.poll().value(), context)
print("decoded amount", payment["amount"])
consumer.close()
