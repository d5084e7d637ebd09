"""typed.py BOOTSTRAP REGISTRY: checks the records in rust-CASE, and writes the same values to python-CASE."""

import json
import sys
from datetime import UTC, datetime
from decimal import Decimal
from functools import partial
from uuid import UUID

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format, wrappers_pb2

# Fields and symbols are in another order than in Rust, and there is one more field.
AVRO_FIELDS = [
    {"name": "state", "type": {"type": "enum", "name": "State", "symbols": ["Paid", "Open"]}},
    {"name": "extra", "type": "string", "default": "ignored"},
    {"name": "price", "type": {"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2}},
    {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
    {"name": "id", "type": {"type": "string", "logicalType": "uuid"}},
]
AVRO = json.dumps({"type": "record", "name": "shop.Order", "fields": AVRO_FIELDS})
ORDER = {"id": UUID(int=7), "at": datetime(1970, 1, 2, tzinfo=UTC), "price": Decimal("12.50"), "state": "Paid"}
# What protoc would generate.
DESCRIPTORS = """
file { name: "shop/money.proto" package: "shop" syntax: "proto3"
  message_type { name: "Money" field { name: "cents" number: 1 label: LABEL_OPTIONAL type: TYPE_INT64 } } }
file { name: "shop/order.proto" package: "shop" syntax: "proto3"
  dependency: ["shop/money.proto", "google/protobuf/wrappers.proto"]
  message_type { name: "First" }
  message_type { name: "Second" }
  message_type { name: "Order" nested_type { name: "Item"
    field { name: "price" number: 1 label: LABEL_OPTIONAL type: TYPE_MESSAGE type_name: ".shop.Money" }
    field { name: "note" number: 2 label: LABEL_OPTIONAL type: TYPE_MESSAGE type_name: ".google.protobuf.StringValue" }
  } } }
"""


def main(bootstrap: str, url: str) -> None:
    registry = SchemaRegistryClient({"url": url})
    pool = descriptor_pool.Default()
    for file in text_format.Parse(DESCRIPTORS, descriptor_pb2.FileDescriptorSet()).file:
        pool.AddSerializedFile(file.SerializeToString())
    money = message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Money"))
    item = message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order.Item"))

    def protobuf(value: object) -> tuple:
        kind = type(value)
        return value, partial(ProtobufSerializer, kind, registry), ProtobufDeserializer(kind, {}, registry)

    cases = {
        "avro": (ORDER, partial(AvroSerializer, registry, AVRO), AvroDeserializer(registry)),
        "bytes": (b"x" * 100, partial(AvroSerializer, registry, '"bytes"'), AvroDeserializer(registry)),
        "nested": protobuf(item(price=money(cents=1250), note=wrappers_pb2.StringValue(value="tea"))),
        "first": protobuf(money(cents=5)),
        "json": (
            {"id": 7},
            partial(JSONSerializer, '{"title": "Order", "type": "object"}', registry),
            JSONDeserializer(None, schema_registry_client=registry),
        ),
    }
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "typed", "enable.auto.commit": False})
    consumer.assign([TopicPartition(f"rust-{case}", 0, 0) for case in cases])
    records = {record.topic(): record for record in consumer.consume(len(cases), 30)}
    fields = (MessageField.KEY, MessageField.VALUE)
    for case, (value, serializer, deserialize) in cases.items():
        record, topic = records[f"rust-{case}"], f"python-{case}"
        for field, data in zip(fields, (record.key(), record.value()), strict=True):
            read = deserialize(data, SerializationContext(record.topic(), field))
            assert read == value, (case, read)
        for conf in ({}, {"schema.id.serializer": header_schema_id_serializer}):
            headers = []
            key, data = (serializer(conf=conf)(value, SerializationContext(topic, field, headers)) for field in fields)
            producer.produce(topic, key=key, value=data, headers=headers)
    assert producer.flush(30) == 0
    consumer.close()


if __name__ == "__main__":
    main(*sys.argv[1:])
