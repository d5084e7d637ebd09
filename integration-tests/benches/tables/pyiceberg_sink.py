"""pyiceberg_sink.py BOOTSTRAP TOPIC RECORDS DIRECTORY: copies orders to a table, and prints its CPU seconds.

This is the script that `ottla table sync` is compared with. It writes the same record fields, partitioning and
compression, in one commit. It consumes in batches, decodes with fastavro's C extension, and knows its one schema in
advance. Starting Python and importing the libraries are not counted.
"""

import io
import json
import sys
import time
from pathlib import Path
from typing import Any

import fastavro
import pyarrow as pa  # type: ignore[import-untyped]
from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition
from pyiceberg.catalog.sql import SqlCatalog
from pyiceberg.transforms import DayTransform

TIMEOUT_S = 60
TIMESTAMP = pa.timestamp("us", "UTC")
COLUMNS = pa.schema(
    {
        "kafka_partition": pa.int32(),
        "kafka_offset": pa.int64(),
        "kafka_timestamp": TIMESTAMP,
        "kafka_key": pa.string(),
        "kafka_headers": pa.list_(pa.struct({"key": pa.string(), "value": pa.binary()})),
        "id": pa.int64(),
        "customer": pa.string(),
        "placed": TIMESTAMP,
        "total": pa.decimal128(12, 2),
        "status": pa.string(),
        "address": pa.struct({"street": pa.string(), "city": pa.string()}),
        "lines": pa.list_(pa.struct({"sku": pa.string(), "quantity": pa.int32(), "price": pa.float64()})),
        "note": pa.string(),
    }
)


def main(bootstrap: str, topic: str, records: str, directory: str) -> None:
    catalog = SqlCatalog("lake", uri=f"sqlite:///{directory}/catalog.db", warehouse=f"file://{directory}")
    catalog.create_namespace("shop")
    table = catalog.create_table("shop.orders", COLUMNS)
    table.update_spec().add_field("kafka_timestamp", DayTransform()).commit()
    schema = fastavro.parse_schema(json.loads(Path(__file__).with_name("order.avsc").read_text()))

    began = time.process_time()
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "python", "enable.auto.commit": False})
    partitions = consumer.list_topics(topic, TIMEOUT_S).topics[topic].partitions
    consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in partitions])
    batches, left = [], int(records)
    while left:
        rows = []
        for message in consumer.consume(min(left, 2000), TIMEOUT_S):
            row: Any = fastavro.schemaless_reader(io.BytesIO((message.value() or b"")[5:]), schema)
            row["kafka_partition"], row["kafka_offset"] = message.partition(), message.offset()
            row["kafka_timestamp"] = message.timestamp()[1] * 1000
            row["kafka_key"], row["kafka_headers"] = message.key(), message.headers()
            rows.append(row)
        assert rows, f"{left} records are missing"
        batches.append(pa.RecordBatch.from_pylist(rows, COLUMNS))
        left -= len(rows)
    table.append(pa.Table.from_batches(batches))
    print(time.process_time() - began)
    consumer.close()
    assert table.scan().count() == int(records)


if __name__ == "__main__":
    main(*sys.argv[1:])
