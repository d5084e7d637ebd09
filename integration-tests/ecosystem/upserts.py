"""`ottla table sync --upsert` behind Debezium: PyIceberg, ClickHouse and Spark must read the rows of PostgreSQL."""

import json
import random
import subprocess
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import date, datetime
from typing import Any, NamedTuple

from pyiceberg.expressions import AlwaysTrue, EqualTo, GreaterThan, IsNull, LessThan
from pyiceberg.table import Table

from changes import JSON_CONVERTER, start_connect
from cluster import BROKERS, Cluster
from lake import ClickHouse, Lake, Spark, sql_literal
from postgresql import PostgreSQL
from table_records import Row
from table_rows import exact
from tables import PROGRAMS
from trial import WAIT_S, Trial

# Two connectors follow the same table. A key with a schema gets other bytes when its column is widened, so it would
# move to another partition if its topic had several.
SINGLE, SPREAD = TOPICS = "single.public.customers", "spread.public.customers"
CONNECTORS = {
    "single": {"topic.prefix": "single"},
    "spread": {"topic.prefix": "spread", "key.converter": JSON_CONVERTER, "key.converter.schemas.enable": "false"},
}
SNAPSHOT_ROWS = 2000
PAUSE_S = 0.02
EXPRESSIONS: dict[str, Any] = {"=": EqualTo, "<": LessThan, ">": GreaterThan, "IS": IsNull}
# The columns after `id`, as functions of the number n.
VALUES = """'é' || md5(n::text), n % 1000, (n % 9000 - 4000) / 100.0, DATE '1960-01-01' + n % 20000,
    CASE WHEN n % 7 > 0 THEN TIMESTAMP '2024-02-29' + n * INTERVAL '1.000001 s' END"""


class Source:
    """The table `customers`. The row with id 0 is changed only by `mark`."""

    def __init__(self, trial: Trial) -> None:
        self.database, self.random = PostgreSQL(trial), random.Random(0)
        self.last_id, self.marks = SNAPSHOT_ROWS, 0
        self.assignments = ["visits = visits + 1", "name = name || '+', balance = balance - 0.01", "seen = NULL"]
        self.database.execute(f"""
            CREATE TABLE customers (
                id int PRIMARY KEY, name text NOT NULL, visits int, balance numeric(12, 2), born date, seen timestamp);
            INSERT INTO customers SELECT n, {VALUES} FROM generate_series(0, {SNAPSHOT_ROWS}) n
        """)

    def insertion(self) -> str:
        self.last_id += 1
        return f"INSERT INTO customers SELECT n, {VALUES} FROM (SELECT {self.last_id} AS n) numbers"

    def any_change(self) -> str:
        old, values = self.random.randint(1, self.last_id), self.random.randrange(100_000)
        delete, insert = f"DELETE FROM customers WHERE id = {old}", self.insertion()
        statements = [
            insert,
            delete,
            f"{delete}; INSERT INTO customers SELECT {old}, {VALUES} FROM (SELECT {values} AS n) numbers",
            f"UPDATE customers SET id = {self.last_id} WHERE id = {old}",
            f"UPDATE customers SET {self.random.choice(self.assignments)} WHERE id BETWEEN {old} AND {old + 3}",
        ]
        return self.random.choice(statements)

    @contextmanager
    def running(self, statement: Callable[[], str]) -> Iterator[None]:
        """Sends statements in the background."""
        is_over = threading.Event()

        def feed() -> None:
            while not is_over.wait(PAUSE_S):
                self.database.send(statement())

        feeding = ThreadPoolExecutor().submit(feed)
        try:
            yield
        finally:
            is_over.set()
            feeding.result(WAIT_S)

    def mark(self) -> int:
        """Sets `visits` of row 0 to a new number, after all statements that were sent before."""
        self.marks += 1
        self.database.send(f"UPDATE customers SET visits = {self.marks} WHERE id = 0")
        return self.marks

    def rows(self, condition: str) -> list[Row]:
        rows = self.database.query(f"SELECT * FROM customers WHERE {condition} ORDER BY id")
        for row in rows:
            row["born"] = date.fromisoformat(row["born"])
            if seen := row["seen"]:
                row["seen"] = datetime.fromisoformat(seen)
        return rows


class Selection(NamedTuple):
    """A filter, and the rows that PostgreSQL returns for it."""

    sql: str
    expression: Any
    rows: list[Row]

    def check(self, reader: str, found: list[Row], count: int, form: Callable[[object], object] = exact) -> None:
        query = f"{reader}, WHERE {self.sql}"
        ids, expected = sorted(row["id"] for row in found), [row["id"] for row in self.rows]
        assert ids == expected, f"{query}: {len(ids)} rows, not {len(expected)}; see {set(ids) ^ set(expected)}"
        for row, wanted in zip(sorted(found, key=lambda row: row["id"]), self.rows, strict=False):
            assert row["kafka_error"] is None, f"{query}: {row}"
            cells = {name: form(cell) for name, cell in row.items() if not name.startswith("kafka_")}
            assert cells == {name: form(cell) for name, cell in wanted.items()}, f"{query}: {row} is not {wanted}"
        assert count == len(expected), f"{query}: count(*) is {count}, not {len(expected)}"


def selections(source: Source) -> Iterator[Selection]:
    """Readers skip data files and delete files by their bounds, so the filters use the extreme values."""
    rows = source.rows("true")
    yield Selection("true", AlwaysTrue(), rows)
    conditions: list[tuple[str, str, object]] = [("seen", "IS", None), ("balance", "<", 0), ("visits", ">", 990)]
    for column, extreme in ("id", max), ("visits", max), ("name", min), ("born", min):
        conditions.append((column, "=", extreme(row[column] for row in rows)))
    if "email" in rows[0]:
        conditions += [("email", "IS", None), ("email", ">", "a"), ("id", "<", 100)]
    for column, operator, value in conditions:
        sql, operands = f"{column} {operator} {sql_literal(value)}", [] if value is None else [value]
        matches = source.rows(sql)
        assert 0 < len(matches) < len(rows), f"{sql} selects {len(matches)} of {len(rows)} rows"
        yield Selection(sql, EXPRESSIONS[operator](column, *operands), matches)


def total(table: Table, name: str) -> int:
    """A number from the summary of the current snapshot."""
    snapshot = table.current_snapshot()
    assert snapshot and snapshot.summary
    return int(snapshot.summary[name] or 0)


class Pipeline:
    def __init__(self, trial: Trial, cluster: Cluster) -> None:
        self.trial, self.cluster, self.lake, self.source = trial, cluster, Lake(trial), Source(trial)
        self.spark, self.clickhouse = Spark(self.lake), ClickHouse(self.lake)
        self.command = [str(PROGRAMS / "ottla"), "--bootstrap", cluster.bootstrap, "--output", "json"]
        self.target = [*TOPICS, "--catalog", self.lake.url, "--namespace", "shop"]
        self.comparisons = 0
        self.ottla("topic", "create", SINGLE, "--partitions=1")
        cluster.create(SPREAD)
        start_connect(trial, cluster, self.source.database, **CONNECTORS)

    def ottla(self, *arguments: str) -> list[Row]:
        done = subprocess.run([*self.command, *arguments], capture_output=True, text=True, timeout=WAIT_S)
        assert (done.returncode, done.stderr) == (0, ""), done
        return [json.loads(line) for line in done.stdout.splitlines()]

    def restart_writer(self, *options: str) -> None:
        self.trial.kill("writer")
        self.trial.start("writer", *self.command, "table", "sync", *self.target, "--commit-interval=1s", *options)

    def events(self) -> list[Row]:
        """Of all runs of the writer. A warning is an event of the kind `note`."""
        lines = (self.trial.home / "writer.log").read_text().split("\n")[:-1]
        events = [json.loads(line) for line in lines if not line.startswith("writing 2 topics")]
        for event in events:
            assert event["kind"] != "note" and not event.get("paused") and not event.get("bad_rows"), event
            assert "maintenance failed" not in event.get("message", ""), event
        return events

    def tables(self) -> list[Table]:
        return [self.lake.catalog.load_table(("shop", topic.replace(".", "_"))) for topic in TOPICS]

    def wait_for_snapshot(self) -> None:
        def has_arrived() -> bool:
            events = [event for event in self.events() if event["kind"] == "commit"]
            counts = [sum(event["inserted"] for event in events if event["topic"] == topic) for topic in TOPICS]
            return min(counts) > SNAPSHOT_ROWS

        self.trial.until("the snapshot", has_arrived)

    def advance(self) -> None:
        """Waits for a change that is made now."""
        mark = self.source.mark()

        def has_arrived() -> bool:
            self.events()
            scans = [table.scan("id = 0", selected_fields=("visits",)) for table in self.tables()]
            return all({"visits": mark} in scan.to_arrow().to_pylist() for scan in scans)

        self.trial.until(f"mark {mark}", has_arrived)

    def catch_up(self) -> None:
        """The mark shows that Debezium has sent all changes, and the lag that the other partitions are read too."""
        self.advance()

        def has_no_lag() -> bool:
            done = subprocess.run([*self.command, "table", "status", *self.target], capture_output=True, timeout=WAIT_S)
            statuses = map(json.loads, done.stdout.splitlines())
            return [(status["lag"], status["unstable_offsets"]) for status in statuses] == [(0, 0)] * len(TOPICS)

        self.trial.until("a lag of 0", has_no_lag)

    def change(self) -> None:
        for _ in range(100):
            self.source.database.send(self.source.any_change())
        self.catch_up()

    def call(self, procedure: str, arguments: str) -> list[Row]:
        names = [self.spark.source(table) for table in self.tables()]
        return [self.spark.query(f"CALL system.{procedure}(table => '{name}', {arguments})")[0] for name in names]

    def rewrite(self, kind: str) -> None:
        for result in self.call(f"rewrite_{kind}_files", "options => map('rewrite-all', 'true')"):
            assert result.get("rewritten_data_files_count") or result.get("rewritten_delete_files_count"), result

    def check(self) -> None:
        """Requires `catch_up`, and that the source has not changed since."""
        expected = list(selections(self.source))
        for table in self.tables():
            for selection in expected:
                scan = table.scan(selection.expression)
                selection.check(f"PyIceberg, {table.name()[-1]}", scan.to_arrow().to_pylist(), scan.count())
            for engine in self.clickhouse, self.spark:
                clauses = [f"FROM {engine.source(table)} WHERE {selection.sql}" for selection in expected]
                # Without a filter, an engine may take the count from the metadata.
                clauses[0] = f"FROM {engine.source(table)}"
                rows, counts = (
                    engine.query(
                        " UNION ALL ".join(f"SELECT {n} AS kafka_query, {what} {it}" for n, it in enumerate(clauses))
                    )
                    for what in ("*", "count(*) AS total")
                )
                for index, selection in enumerate(expected):
                    found = [row for row in rows if row["kafka_query"] == index]
                    [count] = [row["total"] for row in counts if row["kafka_query"] == index]
                    selection.check(f"{type(engine).__name__}, {table.name()[-1]}", found, count, engine.form)
            self.comparisons += 2 * len(expected)
        count = len(expected[0].rows)
        results = self.ottla("table", "verify", *self.target)
        assert [(it["matched"], it["notes"]) for it in results] == [(count, [])] * len(TOPICS), results
        statuses = self.ottla("table", "status", *self.target)
        assert [(it["rows"], it["warnings"]) for it in statuses] == [(count, [])] * len(TOPICS), statuses
        self.events()


def changes_and_kills(pipeline: Pipeline) -> None:
    source, cluster = pipeline.source, pipeline.cluster
    pipeline.restart_writer("--upsert")
    pipeline.wait_for_snapshot()
    alterations = [
        ("ADD COLUMN email text", "email = 'c' || id || '@example.com'"),
        ("ALTER COLUMN visits TYPE bigint", "visits = visits + 5000000000"),
        ("ALTER COLUMN id TYPE bigint", "id = id + 5000000000"),
    ]
    with source.running(source.any_change):
        for broker, (alteration, assignment) in zip(BROKERS, alterations, strict=False):
            pipeline.advance()
            cluster.kill(broker)
            source.database.send(f"ALTER TABLE customers {alteration}")
            source.database.send(f"UPDATE customers SET {assignment} WHERE id % 50 = {broker}")
            pipeline.advance()
            pipeline.restart_writer()
            cluster.restart(broker)
    source.assignments += ["email = NULL", "email = name"]


def position_deletes(pipeline: Pipeline) -> None:
    """Maintenance would remove the deletes, and later the files that Spark is compacting."""
    pipeline.restart_writer("--no-maintenance")
    pipeline.change()
    assert all(total(table, "total-position-deletes") for table in pipeline.tables())
    pipeline.check()


def compaction_beside_inserts(pipeline: Pipeline) -> None:
    """Inserts do not conflict with a compaction, so it must succeed."""
    with pipeline.source.running(pipeline.source.insertion):
        pipeline.rewrite("position_delete")
    pipeline.change()
    with pipeline.source.running(pipeline.source.insertion):
        pipeline.rewrite("data")
    pipeline.change()
    pipeline.check()


def compaction_beside_deletes(pipeline: Pipeline) -> None:
    """Spark must give up if rows of its input are deleted meanwhile. With partial progress, that is not an error."""
    with pipeline.source.running(pipeline.source.any_change):
        pipeline.call("rewrite_data_files", "options => map('rewrite-all', 'true', 'partial-progress.enabled', 'true')")
    pipeline.catch_up()


def expiry(pipeline: Pipeline) -> None:
    """Leaves no snapshot of Ottla's."""
    pipeline.rewrite("data")
    pipeline.call("expire_snapshots", "older_than => TIMESTAMP '2999-01-01 00:00:00'")
    assert all(len(table.snapshots()) == 1 for table in pipeline.tables())
    pipeline.change()


def rewrite_by_the_writer(pipeline: Pipeline) -> None:
    """A writer begins with maintenance, which rewrites the files that have lost a third of their rows."""
    pipeline.source.database.send("UPDATE customers SET balance = balance + 1 WHERE id % 2 = 1")
    pipeline.catch_up()
    before = [total(table, "total-position-deletes") for table in pipeline.tables()]
    pipeline.restart_writer()

    def is_rewritten() -> bool:
        pipeline.events()
        return all(
            total(it, "total-position-deletes") < count / 2 for it, count in zip(pipeline.tables(), before, strict=True)
        )

    pipeline.trial.until("the writer's rewrite", is_rewritten)
    pipeline.check()


STEPS = [
    changes_and_kills,
    position_deletes,
    compaction_beside_inserts,
    compaction_beside_deletes,
    expiry,
    rewrite_by_the_writer,
]


def upsert(trial: Trial, cluster: Cluster) -> str:
    pipeline = Pipeline(trial, cluster)
    for step in STEPS:
        print(f"upsert: {step.__name__.replace('_', ' ')}", flush=True)
        step(pipeline)
    return f"three readers return PostgreSQL's rows for {pipeline.comparisons} queries"
