"""filter_oracle.py OTTLA BOOTSTRAP SEED COUNT: compares the results of random filters with those of SQLite.

Each random row is stored in SQLite, and in a topic as JSON, Avro, Protobuf and Connect's JSON. SQLite has no exact
decimals or times, so it gets integers: prices in thousandths, and times in microseconds.
"""

from __future__ import annotations

import base64
import io
import json
import random
import sqlite3
import struct
import subprocess
import sys
from collections.abc import Callable
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from typing import Any

import fastavro
from confluent_kafka import Producer

Row = dict[str, Any]
# The same part of a filter for Ottla and for SQLite.
Pair = tuple[str, str]

ROWS = 100
DAY = 86_400_000_000
MIDNIGHT = 20_484 * DAY
WORDS = ["", "a", "A", "ab", "aab", "a_b", "a%", "it's", 'a"\\', "ø", "aøb", "😀", "10", "9", "null", "a and b"]
# There are few values, and they are close together, so that most comparisons are boundary cases.
VALUES: dict[str, list[Any]] = {
    "id": [0, 1, -1, 9, 10, 2**53, 2**53 + 1, 2**63 - 2, 2**63 - 1, 1 - 2**63],
    "price": [0, 10, -10, 100, 9500, 10000, 10**18, 10**18 + 10, -(10**18), -(10**18) - 10],
    "ratio": [0.0, 0.125, -0.5, 9.5, 10.0, 1e20],
    "paid": [False, True],
    "name": WORDS,
    "address.city": WORDS,
    "at": [-1, 0, MIDNIGHT - 1, MIDNIGHT, MIDNIGHT + 1, MIDNIGHT + 500_000, MIDNIGHT + DAY // 2],
    "day": [-DAY, MIDNIGHT - DAY, MIDNIGHT, MIDNIGHT + DAY],
    "tags": WORDS,
    "key": WORDS,
    "headers.tenant": WORDS,
    "timestamp": [MIDNIGHT - 1000, MIDNIGHT, MIDNIGHT + 1000],
}
TIMES = ["at", "day", "timestamp"]
COMPARABLE = [TIMES, ["id", "ratio"], ["name", "address.city", "key", "headers.tenant"]]
OPERATORS = ["=", "==", "<>", "!=", "<", "<=", ">", ">="]
# The Avro and Connect types of each field of the value.
TYPES: dict[str, tuple[Any, Row]] = {
    "id": ("long", {"type": "int64"}),
    "price": (
        {"type": "bytes", "logicalType": "decimal", "precision": 20, "scale": 2},
        {"type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}},
    ),
    "ratio": ("double", {"type": "double"}),
    "paid": ("boolean", {"type": "boolean"}),
    "name": ("string", {"type": "string"}),
    "address": (
        {"type": "record", "name": "Address", "fields": [{"name": "city", "type": "string"}]},
        {"type": "struct", "fields": [{"field": "city", "type": "string"}]},
    ),
    "at": (
        {"type": "long", "logicalType": "timestamp-micros"},
        {"type": "int64", "name": "io.debezium.time.MicroTimestamp"},
    ),
    "day": ({"type": "int", "logicalType": "date"}, {"type": "int32", "name": "org.apache.kafka.connect.data.Date"}),
    "tags": ({"type": "array", "items": "string"}, {"type": "array", "items": {"type": "string"}}),
}
AVRO = {
    "type": "record",
    "name": "Order",
    "fields": [{"name": name, "type": ["null", TYPES[name][0]]} for name in TYPES],
}
CONNECT = {"type": "struct", "fields": [{"field": name, "optional": True, **TYPES[name][1]} for name in TYPES]}
PROTOBUF = """syntax = "proto3";
import "google/protobuf/timestamp.proto";
import "google/type/date.proto";
message Order {
  message Address { string city = 1; }
  optional int64 id = 1; optional string price = 2; optional double ratio = 3; optional bool paid = 4;
  optional string name = 5; Address address = 6; google.protobuf.Timestamp at = 7; google.type.Date day = 8;
  repeated string tags = 9;
}"""
FORMATS = ["JSON", "Avro", "Protobuf", "Connect"]


def random_row() -> Row:
    row = {
        name: random.choice(values) for name, values in VALUES.items() if name == "timestamp" or random.random() < 0.8
    }
    return {**row, "tags": random.sample(WORDS, random.randrange(4))}


def moment(micros: int) -> datetime:
    return datetime(1970, 1, 1, tzinfo=UTC) + timedelta(microseconds=micros)


def time_text(micros: int) -> str:
    zone = timezone(timedelta(minutes=random.choice([0, -480, 330])))
    return moment(micros).astimezone(zone).isoformat(random.choice("T ")).replace("+00:00", "Z")


def price(thousandths: int) -> Decimal:
    return Decimal(thousandths).scaleb(-3).normalize()


def fields(row: Row, **conversions: Callable[[Any], object]) -> Row:
    row = {**row, "address": {"city": row["address.city"]}} if "address.city" in row else row
    row = {name: conversions[name](value) if name in conversions else value for name, value in row.items()}
    return {name: row.get(name) for name in TYPES}


def as_json(row: Row) -> bytes:
    value = fields(row, price=price, at=time_text, day=lambda day: str(moment(day).date()))
    members = [
        f'"{name}": {one if isinstance(one, Decimal) else json.dumps(one, ensure_ascii=random.random() < 0.5)}'
        for name, one in value.items()
        if one is not None or random.random() < 0.5
    ]
    return ("{" + ", ".join(members) + "}").encode()


def as_avro(row: Row) -> bytes:
    out = io.BytesIO()
    fastavro.schemaless_writer(out, AVRO, fields(row, price=price, day=lambda day: day // DAY))
    return b"\0\0\0\0\1" + out.getvalue()


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number % 128 + 128]) + varint(number // 128)


def protobuf_field(number: int, value: object) -> bytes:
    """A list is a repeated field, and a tuple is a message."""
    if value is None or isinstance(value, list):
        return b"".join(protobuf_field(number, one) for one in value or [])
    if isinstance(value, int):
        return varint(number * 8) + varint(value % 2**64)
    if isinstance(value, float):
        return varint(number * 8 + 1) + struct.pack("<d", value)
    content = protobuf_message(*value) if isinstance(value, tuple) else str(value).encode()
    return varint(number * 8 + 2) + varint(len(content)) + content


def protobuf_message(*values: object) -> bytes:
    return b"".join(protobuf_field(number, value) for number, value in enumerate(values, 1))


def as_protobuf(row: Row) -> bytes:
    value = fields(
        row,
        price=price,
        address=lambda address: (address["city"],),
        at=lambda at: divmod(at * 1000, 10**9),
        day=lambda day: moment(day).timetuple()[:3],
    )
    return b"\0\0\0\0\2\0" + protobuf_message(*value.values())


def as_connect(row: Row) -> bytes:
    payload = fields(
        row, price=lambda one: base64.b64encode(struct.pack(">q", one // 10)).decode(), day=lambda day: day // DAY
    )
    return json.dumps({"schema": CONNECT, "payload": payload}).encode()


def quoted(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"


def literal(name: str) -> Pair:
    value = random.choice(VALUES[name])
    if name in [*TIMES, "price"]:
        value += random.choice([0, 0, 0, 1, -1])
    if name in TIMES:
        is_date = value % DAY == 0 and random.random() < 0.5
        return quoted(str(moment(value).date()) if is_date else time_text(value)), str(value)
    text = quoted(value) if isinstance(value, str) else str(value)
    return str(price(value)) if name == "price" else text, text


def fill(template: str, *parts: Pair) -> Pair:
    return template.format(*(part[0] for part in parts)), template.format(*(part[1] for part in parts))


def column(name: str) -> Pair:
    return name, f'"{name}"'


def predicate() -> Pair:
    name, operator, negation = random.choice(list(VALUES)), random.choice(OPERATORS), random.choice(["", "not "])
    tests = [fill("in ({}, {})", literal(name), literal(name)), fill("between {} and {}", literal(name), literal(name))]
    if VALUES[name] is WORDS:
        pattern = "".join(random.choices(["%", "%", "%", "_", "a", "a", "b", "ø", "!_", "!%"], k=random.randint(1, 4)))
        tests += [fill(f"like '{pattern}' escape '!'")] * 2
    test = random.choice(tests)
    if name == "tags":
        return f"tags {negation}{test[0]}", f"({negation}exists (select 1 from json_each(tags) where value {test[1]}))"
    choices = [
        *[fill(f"{{}} {negation}{{}}", column(name), test)] * 3,
        fill(f"{{}}{operator}{{}}", column(name), literal(name)),
        fill(f"{{}} {operator} {{}}", literal(name), column(name)),
        fill(
            f"{{}} is {negation}{random.choice(['null', 'true', 'false']) if name == 'paid' else 'null'}", column(name)
        ),
        fill(f"{{}} {operator} {{}}", *map(column, random.sample(random.choice(COMPARABLE), 2))),
    ]
    return random.choice(choices)


def condition(depth: int) -> Pair:
    if depth == 0:
        return predicate()
    template = random.choice(["{} and {}", "{} OR {}", "({} or {})", "not {}", "NOT ({} AND {})", "not ({} or {})"])
    return fill(template, condition(depth - 1), condition(random.randrange(depth)))


def main(program: str, bootstrap: str, seed: str, count: str) -> None:
    def ottla(*words: str, stdin: str = "") -> str:
        done = subprocess.run(
            [program, "--bootstrap", bootstrap, *words], input=stdin, capture_output=True, text=True, timeout=60
        )
        # Debezium's timestamps have no time zone, and some filters compare a time with a date.
        lines = done.stderr.splitlines() if words[0] == "consume" else []
        notes = [line for line in lines if "UTC" not in line and "case-sensitive" not in line]
        assert done.returncode == 0 and not notes, f"seed {seed}: {words}: {done.stderr}"
        return done.stdout

    random.seed(int(seed))
    topic = f"orders-{seed}"
    ottla("topic", "create", topic, "--partitions", "1", "--config", "retention.ms=-1")
    # In an empty registry, these get the ids 1 and 2.
    ottla("schema", "register", "avro", "-", stdin=json.dumps(AVRO))
    ottla("schema", "register", "protobuf", "-", stdin=PROTOBUF)
    database, producer = (
        sqlite3.connect(":memory:"),
        Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True}),
    )
    database.execute("pragma case_sensitive_like = true")
    database.execute(f"create table orders ({', '.join(column(name)[1] for name in VALUES)})")
    rows = [random_row() for _ in range(ROWS)]
    for row in rows:
        cells = [json.dumps(row[name]) if name == "tags" else row.get(name) for name in VALUES]
        database.execute(f"insert into orders values ({', '.join('?' * len(cells))})", cells)
        headers = {"tenant": row["headers.tenant"]} if "headers.tenant" in row else {}
        for encode in as_json, as_avro, as_protobuf, as_connect:
            producer.produce(topic, encode(row), row.get("key"), headers=headers, timestamp=row["timestamp"] // 1000)
    assert producer.flush(60) == 0

    selective = set()
    for number in range(int(count)):
        ours, theirs = condition(number % 4)
        indexes = [index for (index,) in database.execute(f"select rowid - 1 from orders where {theirs}")]
        expected = {(index, kind) for index in indexes for kind in range(len(FORMATS))}
        offsets = ottla("consume", topic, "--format", "{offset}", f"--filter={ours}").split()
        if wrong := expected ^ {divmod(int(offset), len(FORMATS)) for offset in offsets}:
            index, kind = min(wrong)
            sys.exit(
                f"seed {seed}, filter {number}: {ours} should be {index in indexes} for {FORMATS[kind]} {rows[index]}"
            )
        if 0 < len(indexes) < ROWS:
            selective.add(ours)
    assert len(selective) > int(count) / 2, "most filters must select some rows, but not all"
    print(f"seed {seed}: {count} filters agree with SQLite; {len(selective)} distinct ones select only some rows")


if __name__ == "__main__":
    main(*sys.argv[1:])
