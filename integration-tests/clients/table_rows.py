"""table_rows.py OTTLA BOOTSTRAP: syncs topics to a directory, and checks the rows that PyIceberg reads.

The ecosystem tests apply the same comparison and filters to other readers.
"""

import json
import math
import operator
import os
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

from pyiceberg.expressions import EqualTo, IsNull, LessThan
from pyiceberg.table import StaticTable, Table

from table_records import TOPICS, Row, Topics, new_order, new_price, old_order, old_price

position = operator.itemgetter("kafka_partition", "kafka_offset")
EXPRESSIONS: dict[str, Any] = {"=": EqualTo, "<": LessThan, "IS": IsNull}


class Filter(NamedTuple):
    column: str
    operator: str
    value: object
    matches: list[Row]

    def check(self, reader: str, rows: list[Row]) -> None:
        found, expected = sorted(map(position, rows)), sorted(map(position, self.matches))
        assert found == expected, f"{reader}: {self[:3]} selects {found} instead of {expected}"


def filters(topic: str, rows: list[Row]) -> Iterator[Filter]:
    """Readers skip files by their bounds and null counts, so wrong ones make these filters miss rows."""
    for column in TOPICS[topic][1].split():
        cells: list[tuple[Any, Row]] = [(row, row) for row in rows]
        for name in column.split("."):
            cells = [((cell or {}).get(name), row) for cell, row in cells]
        yield Filter(column, "IS", None, [row for cell, row in cells if cell is None])
        cells = [(cell, row) for cell, row in cells if cell is not None]
        values = sorted({cell for cell, _ in cells if not isinstance(cell, float) or math.isfinite(cell)})
        for value in values[0], values[-1]:
            yield Filter(column, "=", value, [row for cell, row in cells if cell == value])
        middle = values[len(values) // 2]
        yield Filter(column, "<", middle, [row for cell, row in cells if cell < middle])


def exact(value: object) -> object:
    """A form in which NaN equals itself, numbers of different types differ, and a null field equals an absent one."""
    if isinstance(value, dict):
        return {name: exact(field) for name, field in value.items() if field is not None}
    if isinstance(value, (list, tuple)):
        return [exact(item) for item in value]
    return type(value).__name__, str(value)


def check_rows(reader: str, found: list[Row], expected: list[Row], form: Callable[[object], object] = exact) -> None:
    Filter("all rows", "", None, expected).check(reader, found)
    for row, wanted in zip(sorted(found, key=position), sorted(expected, key=position), strict=False):
        for column in row | wanted:
            cell, wanted_cell = row.get(column), wanted.get(column)
            compare = bool if column == "kafka_error" else form
            assert compare(cell) == compare(wanted_cell), f"{reader}: {column} is {cell!r}, not {wanted_cell!r}: {row}"


def check_pyiceberg(table: Table, rows: list[Row], conditions: list[Filter]) -> None:
    # PyIceberg turns a null list of structs into an empty one.
    rows = [{"lines": []} | row for row in rows] if "lines" in table.schema().column_names else rows
    check_rows("PyIceberg", table.scan().to_arrow().to_pylist(), rows)
    for condition in conditions:
        operands = [] if condition.value is None else [condition.value]
        expression = EXPRESSIONS[condition.operator](condition.column, *operands)
        scan = table.scan(expression, selected_fields=("kafka_partition", "kafka_offset"))
        condition.check("PyIceberg", scan.to_arrow().to_pylist())


def write_and_evolve(topics: Topics, *destinations: list[str]) -> None:
    """Leaves `orders` with files from before and after its columns were added and widened, and rewrites `prices`."""
    topics.write_all()
    for writes in [], [("orders", new_order), ("orders", old_order), ("prices", new_price), ("prices", old_price)]:
        for topic, kind in writes:
            topics.write(topic, kind, 10)
        for destination in destinations:
            topics.ottla("table", "sync", *TOPICS, "--once", "--no-maintenance", *destination)


def maintain(topics: Topics, table: Path) -> None:
    """Lets the writer merge files, expire snapshots, and delete the files that it has merged."""
    sync = ["table", "sync", table.name, "--once", f"--to={table.parent}"]
    files = list(table.rglob("*.parquet"))
    topics.ottla(*sync)
    current = Path(StaticTable.from_metadata(str(table)).metadata_location)
    metadata = json.loads(current.read_text())
    metadata["properties"]["history.expire.max-snapshot-age-ms"] = "1"
    current.write_text(json.dumps(metadata))
    for file in table.rglob("*"):
        os.utime(file, (0, file.stat().st_mtime - 4 * 86_400))
    # Only files that are much older than the current snapshot are deleted.
    topics.write(table.name, new_order, 2)
    topics.ottla(*sync)
    assert not all(file.exists() for file in files), "no merged file was deleted"


def main(program: str, bootstrap: str) -> None:
    topics = Topics(program, bootstrap)
    with tempfile.TemporaryDirectory() as lake:

        def check(topic: str) -> None:
            rows = topics.rows[topic]
            check_pyiceberg(StaticTable.from_metadata(f"{lake}/{topic}"), rows, list(filters(topic, rows)))

        write_and_evolve(topics, ["--to", lake])
        for topic in TOPICS:
            check(topic)
        maintain(topics, Path(lake, "orders"))
        check("orders")


if __name__ == "__main__":
    main(*sys.argv[1:])
