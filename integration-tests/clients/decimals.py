"""decimals.py SCHEMA HEX: checks that fastavro reads these bytes as the invoice of decimals.rs, and writes the same."""

import io
import json
import sys
from decimal import Decimal

import fastavro

INVOICE = {
    "total": Decimal("-1234567.89"),
    "rate": Decimal("-0.000001"),
    "discount": None,
    "tax": Decimal("0.19"),
    "lines": [
        {"price": Decimal("0"), "note": "12.50"},
        {"price": Decimal("1.28"), "note": "tea"},
        {"price": Decimal("-99999999.99"), "note": ""},
    ],
    "fees": {"bank": [Decimal("0.5"), None], "card": []},
    "choices": ["7", Decimal("-7.25"), Decimal("7.000001")],
    "wide": Decimal("123456789012345678.5"),
}


def main(text: str, ours: str) -> None:
    schema = fastavro.parse_schema(json.loads(text))
    read = fastavro.schemaless_reader(io.BytesIO(bytes.fromhex(ours)), schema)
    assert read == INVOICE, read
    # fastavro would try the first decimal of the union, and fail at its scale.
    choices = [*INVOICE["choices"][:2], ("shop.Rate", INVOICE["choices"][2])]
    written = io.BytesIO()
    fastavro.schemaless_writer(written, schema, INVOICE | {"choices": choices})
    assert written.getvalue().hex() == ours, (written.getvalue().hex(), ours)


if __name__ == "__main__":
    main(*sys.argv[1:])
