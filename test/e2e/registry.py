"""Confluent's serializers with the schema registry: two versions of a schema, and a reader that has the newest."""
import json
import os

from confluent_kafka import Consumer, Producer
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient, SchemaRegistryError, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pool
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.json_format import ParseDict
from google.protobuf.message_factory import GetMessageClass

TOPIC = "flights_avro"
broker = os.environ["BROKER"]
registry = SchemaRegistryClient({"url": os.environ["REGISTRY"]})


def flight(*more):
    fields = [{"name": "carrier", "type": "string"}, {"name": "flight", "type": "int"}, *more]
    return Schema(json.dumps({"type": "record", "name": "Flight", "namespace": "e2e", "fields": fields}), "AVRO")


first = flight()
second = flight({"name": "tail", "type": ["null", "string"], "default": None})
context = SerializationContext(TOPIC, MessageField.VALUE)
producer = Producer({"bootstrap.servers": broker})
for schema, value in (first, {"carrier": "UA", "flight": 1545}), (second, {"carrier": "AA", "flight": 1141, "tail": "N619AA"}):
    producer.produce(TOPIC, AvroSerializer(registry, schema)(value, context))
assert producer.flush(30) == 0

subject = TOPIC + "-value"
assert registry.get_versions(subject) == [1, 2], registry.get_versions(subject)
assert registry.get_latest_version(subject).schema_id == registry.lookup_schema(subject, second).schema_id
try:
    registry.register_schema(subject, flight({"name": "gate", "type": "string"}))
    raise AssertionError("a schema that cannot read what was written is taken")
except SchemaRegistryError as refused:
    assert refused.http_status_code == 409, refused

consumer = Consumer({"bootstrap.servers": broker, "group.id": "registry", "auto.offset.reset": "earliest"})
consumer.subscribe([TOPIC])
read, got = AvroDeserializer(registry, second), []
while len(got) < 2:
    message = consumer.poll(30)
    assert message is not None and message.error() is None, message and message.error()
    got.append(read(message.value(), context))
consumer.close()
assert got == [{"carrier": "UA", "flight": 1545, "tail": None}, {"carrier": "AA", "flight": 1141, "tail": "N619AA"}], got

# A serializer that registers nothing writes the newest schema's GUID to a header, where readers find it.
context = SerializationContext(TOPIC, MessageField.VALUE, headers=[])
latest = {"auto.register.schemas": False, "use.latest.version": True, "schema.id.serializer": header_schema_id_serializer}
written = AvroSerializer(registry, conf=latest)(got[1], context)
assert [name for name, _ in context.headers] == ["__value_schema_id"], context.headers
assert AvroDeserializer(SchemaRegistryClient({"url": os.environ["REGISTRY"]}))(written, context) == got[1]

# JSON Schema: what a serializer writes another reads, by the id in front of each value.
shape = json.dumps({"$schema": "http://json-schema.org/draft-07/schema#", "title": "Flight", "type": "object",
                    "properties": {"carrier": {"type": "string"}, "flight": {"type": "integer"}}, "required": ["carrier"]})
value = {"carrier": "UA", "flight": 1545}
context = SerializationContext(TOPIC, MessageField.KEY)
assert JSONDeserializer(None, schema_registry_client=registry)(JSONSerializer(shape, registry)(value, context), context) == value
assert registry.get_latest_version(TOPIC + "-key").schema.schema_type == "JSON"

# Protocol Buffers, which the serializer registers as a compiled descriptor.
pool = descriptor_pool.Default()
pool.Add(ParseDict({"name": "flight.proto", "package": "e2e", "syntax": "proto3", "messageType": [
    {"name": "Flight", "field": [{"name": "carrier", "number": 1, "type": "TYPE_STRING", "label": "LABEL_OPTIONAL"}]}]}, FileDescriptorProto()))
Flight = GetMessageClass(pool.FindMessageTypeByName("e2e.Flight"))
value = Flight(carrier="UA")
context = SerializationContext(TOPIC + "_protobuf", MessageField.VALUE)
written = ProtobufSerializer(Flight, registry, {"use.deprecated.format": False})(value, context)
assert ProtobufDeserializer(Flight, {"use.deprecated.format": False}, registry)(written, context) == value
assert "string carrier = 1;" in registry.get_latest_version(TOPIC + "_protobuf-value").schema.schema_str

registry.delete_subject(subject)
registry.delete_subject(subject, permanent=True)
assert subject not in registry.get_subjects()
print("two versions of a schema were written and read; a third was refused")
