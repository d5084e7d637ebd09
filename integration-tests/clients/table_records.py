"""Topics with records of all types, and the rows that their tables must have. Ottla encodes none of the records."""

import io
import json
import math
import struct
import subprocess
import tempfile
from collections.abc import Callable
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

import fastavro
from confluent_kafka import KafkaError, Message, Producer

Row = dict[str, Any]
# A record's value without its schema id, and its columns.
Encoded = tuple[bytes, Row]

TIMEOUT_S = 240
PARTITIONS = 3
MIDNIGHT = datetime(2024, 2, 29, tzinfo=UTC)
# Bounds are truncated to 16 characters, and are compared as unsigned bytes.
TEXTS = ["", "apple", "a" * 40, "zebra", "é" * 17, "\U0001f600" * 20, "Z"]
KEYS: list[tuple[bytes | None, Row]] = [
    (None, {}),
    (b"\xff\0", {"kafka_key_raw": b"\xff\0"}),
    (b"k", {"kafka_key": "k"}),
]


def record(name: str, /, **fields: object) -> Row:
    return {"type": "record", "name": name, "fields": [{"name": key, "type": kind} for key, kind in fields.items()]}


def logical(kind: str, name: str, **more: int) -> Row:
    return {"type": kind, "logicalType": name, **more}


def avro(schema: Row, value: Row) -> bytes:
    output = io.BytesIO()
    fastavro.schemaless_writer(output, schema, value)
    return output.getvalue()


ALL_TYPES = record(
    "Types",
    flag="boolean",
    small="int",
    big="long",
    single="float",
    ratio="double",
    text=["null", "string"],
    blob="bytes",
    digest={"type": "fixed", "name": "Digest", "size": 2},
    color={"type": "enum", "name": "Color", "symbols": ["RED", "GREEN"]},
    uid=logical("string", "uuid"),
    # Parquet has three representations of decimals.
    **{f"decimal{digits}": logical("bytes", "decimal", precision=digits, scale=2) for digits in (9, 18, 38, 50)},
    born=logical("int", "date"),
    opens=logical("long", "time-micros"),
    sent=logical("long", "timestamp-millis"),
    wall=logical("long", "local-timestamp-micros"),
    address=["null", record("Address", city="string", floor=["null", "int"])],
    lines={"type": "array", "items": record("Line", sku="string", sizes={"type": "array", "items": ["null", "int"]})},
    counts=["null", {"type": "map", "values": ["null", "long"]}],
    either=["null", "long", "string"],
    empty=record("Empty"),
    chain=record("Link", next=["null", "Link"]),
)


def all_types(n: int) -> Encoded:
    signed = n * (-1) ** n
    value: Row = {
        "flag": n % 2 == 0,
        "small": {1: -(2**31), 2: 2**31 - 1}.get(n, signed),
        "big": {1: -(2**63), 2: 2**63 - 1}.get(n, signed << 33),
        "single": signed / 4,
        "ratio": {1: math.nan, 2: math.inf, 3: -math.inf}.get(n, signed / 8),
        "text": [*TEXTS, None][n % 8],
        "blob": bytes([255 - n * 9 % 256]) * (20 - n % 21),
        "digest": bytes([0, n % 256]),
        "color": ["RED", "GREEN"][n % 2],
        "uid": str(UUID(int=n << 100)),
        **{f"decimal{digits}": Decimal(f"{signed}{'7' * (digits - 5)}.25") for digits in (9, 18, 38, 50)},
        "born": date(1970, 1, 1) + timedelta(days=signed * 100),
        "opens": time(n % 24, 30, 15, 123456),
        "sent": datetime(1970, 1, 1, tzinfo=UTC) + timedelta(days=signed, milliseconds=n),
        "wall": datetime(2000, 1, 1) + timedelta(hours=signed, microseconds=n),
        "address": {"city": TEXTS[n % 7], "floor": signed if n % 2 else None} if n % 5 else None,
        "lines": [{"sku": f"s{line}", "sizes": [n, None, 3][:line]} for line in range(n % 5)],
        "counts": [None, {}, {"a": n, "": None}][n % 3],
        "either": [None, n, "text"][n % 3],
        "empty": {},
        "chain": {"next": {"next": None}},
    }
    return avro(ALL_TYPES, value), value | {
        "kafka_record_type": "Types",
        "decimal50": str(value["decimal50"]),
        "opens": str(value["opens"]),
        "counts": None if value["counts"] is None else list(value["counts"].items()),
        "either": [None, {"long": n}, {"string": "text"}][n % 3],
        "empty": "{}",
        "chain": {"next": '{"next":null}'},
    }


OLD_ORDER = record(
    "Order",
    orderId="int",
    weight="float",
    total=logical("bytes", "decimal", precision=9, scale=2),
    address=record("Address", city="string"),
    removed="string",
    buyer="string",
)
NEW_ORDER = record(
    "Order",
    orderId="long",
    weight="double",
    total=logical("bytes", "decimal", precision=24, scale=2),
    address=record("Address", floor="int", city="string"),
    note="string",
)
NEW_ORDER["fields"].append({"name": "customer", "type": "string", "aliases": ["buyer"]})


def old_order(n: int) -> Encoded:
    same = {"weight": n / 4, "total": Decimal(f"{n - 9}.50"), "address": {"city": "Brno"}}
    same |= {"removed": "r", "buyer": f"b{n}"}
    return avro(OLD_ORDER, same | {"orderId": -n}), same | {"order_id": -n, "kafka_record_type": "Order"}


def new_order(n: int) -> Encoded:
    same = {"weight": n + 0.1, "total": Decimal(f"{n << 60}.01"), "address": {"city": "Linz", "floor": n}, "note": "n"}
    value = avro(NEW_ORDER, same | {"orderId": n << 32, "customer": f"b{n}"})
    return value, same | {"order_id": n << 32, "buyer": f"b{n}", "kafka_record_type": "Order"}


def price_type(scale: int, code: str) -> dict[str, Any]:
    return record(
        "Price",
        amount=logical("bytes", "decimal", precision=9, scale=scale),
        codes={"type": "array", "items": code},
        item=record("Item", code=code, name="string"),
    )


OLD_PRICE, NEW_PRICE = price_type(2, "int"), price_type(3, "string")


def old_price(n: int) -> Encoded:
    """The row is what the table has after it has been rewritten for `new_price`."""
    value = {"amount": Decimal(f"{n - 9}.25"), "codes": [n] * (n % 3), "item": {"code": n, "name": "old"}}
    row = {"amount": Decimal(f"{n - 9}.250"), "codes": [str(n)] * (n % 3), "item": {"code": str(n), "name": "old"}}
    return avro(OLD_PRICE, value), row | {"kafka_record_type": "Price"}


def new_price(n: int) -> Encoded:
    value = {"amount": Decimal(f"{n}.125"), "codes": [f"c{n}"], "item": {"code": f"c{n}", "name": "new"}}
    return avro(NEW_PRICE, value), value | {"kafka_record_type": "Price"}


PROTOBUF = """syntax = "proto3";
message Meter { fixed64 total = 1; fixed32 part = 2; repeated string tags = 3; optional bool unset = 4; }"""


def protobuf(n: int) -> Encoded:
    row = {"total": Decimal(2**64 - 1 - n), "part": 2**32 - 1 - n, "tags": ["t"] * (n % 3)}
    # The first byte selects the schema's first message.
    value = struct.pack("<BBQBI", 0, 0x09, 2**64 - 1 - n, 0x15, row["part"]) + b"\x1a\x01t" * (n % 3)
    return value, row | {"kafka_record_type": "Meter"}


JSON_SCHEMA = {
    "type": "object",
    "properties": {"clicks": {"type": "integer"}, "share": {"type": "number"}, "extra": {"type": "object"}},
}


def json_object(n: int) -> Encoded:
    value = {"clicks": n, "share": n / 8, "extra": {"a": [n]}}
    return json.dumps(value).encode(), value | {"extra": f'{{"a":[{n}]}}'}


def plain(n: int) -> Encoded:
    return TEXTS[n % 7].encode(), {"value": TEXTS[n % 7]}


SCHEMAS: dict[Callable[[int], Encoded], tuple[str, str]] = {
    all_types: (".avsc", json.dumps(ALL_TYPES)),
    old_order: (".avsc", json.dumps(OLD_ORDER)),
    new_order: (".avsc", json.dumps(NEW_ORDER)),
    old_price: (".avsc", json.dumps(OLD_PRICE)),
    new_price: (".avsc", json.dumps(NEW_PRICE)),
    protobuf: (".proto", PROTOBUF),
    json_object: (".json", json.dumps(JSON_SCHEMA)),
}
# Each topic's first kind of record, and the columns on which its table is filtered.
TOPICS = {
    "types": (all_types, "flag small big single ratio text blob decimal9 decimal18 decimal38 born sent wall"),
    "orders": (old_order, "order_id weight total removed address.floor"),
    "prices": (old_price, "amount item.code"),
    "meters": (protobuf, "total part"),
    "clicks": (json_object, "share"),
    "lines": (plain, "value kafka_offset kafka_timestamp"),
}


class Topics:
    def __init__(self, program: str, bootstrap: str) -> None:
        self.command = [program, "--bootstrap", bootstrap, "--output", "json"]
        self.rows: dict[str, list[Row]] = {topic: [] for topic in TOPICS}
        self.producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "log_level": 0})
        self.ottla("topic", "create", *TOPICS, f"--partitions={PARTITIONS}", "--config=retention.ms=-1")
        self.prefixes = {kind: self.register(kind.__name__, *schema) for kind, schema in SCHEMAS.items()}

    def ottla(self, *arguments: str, status: int = 0) -> list[Row]:
        done = subprocess.run([*self.command, *arguments], capture_output=True, text=True, timeout=TIMEOUT_S)
        assert done.returncode == status, f"{arguments}: exit code {done.returncode}\n{done.stdout}{done.stderr}"
        assert "maintenance failed" not in done.stdout, done.stdout
        return [json.loads(line) for line in done.stdout.splitlines()]

    def register(self, subject: str, suffix: str, schema: str) -> bytes:
        with tempfile.NamedTemporaryFile(suffix=suffix, buffering=0) as file:
            file.write(schema.encode())
            return struct.pack(">BI", 0, self.ottla("schema", "register", subject, file.name)[0]["id"])

    def write_all(self) -> None:
        for topic, (kind, _) in TOPICS.items():
            self.write(topic, kind, 30)

    def write(self, topic: str, kind: Callable[[int], Encoded], count: int) -> None:
        """Some of the records are tombstones, and some have a schema id but are undecodable."""
        first, prefix = len(self.rows[topic]), self.prefixes.get(kind, b"")
        for n in range(first, first + count):
            value, row = kind(n)
            if n % 13 == 12:
                self.send(topic, n, None, {})
            elif n % 17 == 16 and prefix:
                self.send(topic, n, prefix + b"\xff", {"kafka_error": "some reason", "kafka_raw": prefix + b"\xff"})
            else:
                self.send(topic, n, prefix + value, row)
        self.producer.flush(TIMEOUT_S)
        assert len(self.rows[topic]) == first + count

    def send(self, topic: str, n: int, value: bytes | None, columns: Row) -> None:
        key, key_columns = KEYS[min(n % 5, 2)]
        headers: list[Any] = [("h", b"\xfe"), ("h", None), ("é", b"")][: n % 4]
        # On both sides of the boundary between two of the table's partitions.
        timestamp = MIDNIGHT + timedelta(milliseconds=n * (-1) ** n)
        row = {
            **columns,
            **key_columns,
            "kafka_partition": n % PARTITIONS,
            "kafka_timestamp": timestamp,
            "kafka_headers": [{"key": name, "value": data} for name, data in headers],
            "kafka_tombstone": value is None,
        }

        def delivered(error: KafkaError | None, message: Message) -> None:
            assert error is None, error
            self.rows[topic].append(row | {"kafka_offset": message.offset()})

        ms = round(timestamp.timestamp() * 1000)
        self.producer.produce(topic, value, key, n % PARTITIONS, on_delivery=delivered, timestamp=ms, headers=headers)
