"""`ottla table sync`: PyIceberg, ClickHouse and Spark must read the rows that the produced records call for."""

import os
import subprocess
import sys

from pyiceberg.table import StaticTable, Table

from cluster import BROKERS, Cluster
from lake import ClickHouse, Lake, Spark, sql_literal
from table_records import TOPICS, Row, Topics, all_types, new_order, old_order
from table_rows import check_pyiceberg, check_rows, filters, position, write_and_evolve
from trial import ROOT, WAIT_S, Trial

PROGRAMS = ROOT / os.environ["OTTLA_BIN"]
GUIDE, CHANGE_STREAMS = ROOT / "docs/data/tables.md", ROOT / "docs/data/change-streams.md"
WITHOUT_CATALOG = "s3://lake/direct"


class Tables:
    def __init__(self, trial: Trial, cluster: Cluster) -> None:
        self.trial, self.cluster, self.lake = trial, cluster, Lake(trial)
        self.spark, self.clickhouse = Spark(self.lake), ClickHouse(self.lake)
        self.topics = Topics(str(PROGRAMS / "ottla"), cluster.bootstrap)
        self.destination = ["--catalog", self.lake.url, "--namespace", "shop"]
        # The positions of the rows that Spark has deleted from `orders`.
        self.deleted: set[object] = set()
        self.comparisons = 0

    def table(self, topic: str = "orders") -> Table:
        table: Table = self.lake.catalog.load_table(f"shop.{topic}")
        return table

    def rows(self, topic: str = "orders") -> list[Row]:
        return [row for row in self.topics.rows[topic] if topic != "orders" or position(row) not in self.deleted]

    def sync(self, *options: str, status: int = 0) -> Row:
        return self.topics.ottla("table", "sync", "orders", "--once", *self.destination, *options, status=status)[-1]

    def append(self) -> None:
        self.topics.write("orders", new_order, 6)
        assert self.sync()["rows"] == 6

    def call(self, procedure: str, arguments: str) -> Row:
        return self.spark.query(f"CALL system.{procedure}(table => 'shop.orders', {arguments})")[0]

    def compact_and_expire(self) -> None:
        """Leaves no snapshot of Ottla's."""
        assert self.call("rewrite_data_files", "options => map('rewrite-all', 'true')")["rewritten_data_files_count"]
        self.call("expire_snapshots", "older_than => TIMESTAMP '2999-01-01 00:00:00'")
        assert len(self.table().snapshots()) == 1

    def delete(self, mode: str, offset: int) -> None:
        self.spark.query(f"ALTER TABLE shop.orders SET TBLPROPERTIES ('write.delete.mode' = '{mode}')")
        self.spark.query(f"DELETE FROM shop.orders WHERE kafka_offset = {offset}")
        self.deleted |= {position(row) for row in self.rows() if row["kafka_offset"] == offset}

    def append_and_roll_back(self) -> None:
        snapshot = self.table().metadata.current_snapshot_id
        self.append()
        self.call("rollback_to_snapshot", f"snapshot_id => {snapshot}")

    def check(self, topic: str = "orders", *, with_filters: bool = False) -> None:
        table, rows = self.table(topic), self.rows(topic)
        conditions = list(filters(topic, rows)) if with_filters else []
        check_pyiceberg(table, rows, conditions)
        for engine in self.clickhouse, self.spark:
            name, source = type(engine).__name__, engine.source(table)
            check_rows(name, engine.query(f"SELECT * FROM {source}"), rows, engine.form)
            selects = [
                f"SELECT {index} AS number, kafka_partition, kafka_offset FROM {source} "
                f"WHERE {column} {operator} {sql_literal(value)}"
                for index, (column, operator, value, _) in enumerate(conditions)
            ]
            found = engine.query(" UNION ALL ".join(selects)) if selects else []
            for index, condition in enumerate(conditions):
                condition.check(name, [row for row in found if row["number"] == index])
        self.comparisons += 1 + len(conditions)
        missing = len(self.topics.rows[topic]) - len(rows)
        [result] = self.topics.ottla("table", "verify", topic, *self.destination, status=min(missing, 1))
        counts = [result[name] for name in ("matched", "missing", "duplicate", "unexpected", "error")]
        assert counts == [len(rows), missing, 0, 0, None], result


def types_and_evolution(tables: Tables) -> None:
    write_and_evolve(tables.topics, tables.destination, ["--to", WITHOUT_CATALOG])
    for topic in TOPICS:
        tables.check(topic, with_filters=True)


def rollback_of_a_rewrite(tables: Tables) -> None:
    first = min(tables.table("prices").snapshots(), key=lambda it: it.sequence_number or 0).snapshot_id
    [before] = tables.spark.query(f"SELECT max(item.code) AS code FROM shop.prices VERSION AS OF {first}")
    assert before["code"] == 29, before
    roll_back = f"CALL system.rollback_to_snapshot('shop.prices', {first})"
    sync = ["table", "sync", "prices", "--once", *tables.destination]
    tables.spark.query(roll_back)
    tables.spark.query("CALL system.rewrite_data_files(table => 'shop.prices', options => map('rewrite-all', 'true'))")
    assert "after a rollback" in tables.topics.ottla(*sync, status=1)[-1]["error"]
    tables.spark.query(roll_back)
    tables.topics.ottla(*sync)
    tables.check("prices", with_filters=True)


def bucket_without_catalog(tables: Tables) -> None:
    table, engine = StaticTable.from_metadata(f"{WITHOUT_CATALOG}/orders", tables.lake.storage), tables.clickhouse
    check_pyiceberg(table, tables.rows(), [])
    check_rows("ClickHouse", engine.query(f"SELECT * FROM {engine.source(table)}"), tables.rows(), engine.form)


def examples_of_the_manual(tables: Tables) -> None:
    command = [sys.executable, f"{ROOT}/scripts/test/transcripts.py", str(PROGRAMS), str(GUIDE), str(CHANGE_STREAMS)]
    path = f"{tables.trial.installed}/bin:{os.environ['PATH']}"
    subprocess.run(command, cwd=tables.trial.home, env={"PATH": path}, check=True)
    tables.append()
    view = CHANGE_STREAMS.read_text().split("CREATE VIEW latest_orders AS")[1].split("```")[0]
    rows = sorted(tables.rows(), key=position)
    latest = {(row["kafka_partition"], row.get("kafka_key"), row.get("kafka_key_raw")): row for row in rows}
    expected = [row | {"recency": 1} for row in latest.values() if not row["kafka_tombstone"]]
    assert len(expected) < len(latest), "no key ends with a tombstone"
    for engine in tables.clickhouse, tables.spark:
        found = engine.query(view.replace("shop.orders", engine.source(tables.table())))
        check_rows(type(engine).__name__, found, expected, engine.form)


def merged_files(tables: Tables) -> None:
    for _ in range(11):
        tables.topics.write("types", all_types, 2)
        tables.topics.write("orders", old_order, 2)
        tables.sync("types")
    for topic in "types", "orders":
        assert any(it.summary and it.summary["deleted-data-files"] for it in tables.table(topic).snapshots())
        tables.check(topic, with_filters=True)


def expired_snapshots(tables: Tables) -> None:
    first = min(tables.table("types").snapshots(), key=lambda it: it.sequence_number or 0).snapshot_id
    tables.spark.query(f"ALTER TABLE shop.types CREATE TAG audit AS OF VERSION {first}")
    tables.spark.query("ALTER TABLE shop.types SET TBLPROPERTIES ('history.expire.max-snapshot-age-ms' = '1')")
    tables.sync("types")
    assert len(tables.table("types").snapshots()) == 2
    tables.check("types")
    check_rows("Spark", tables.spark.query("SELECT * FROM shop.types VERSION AS OF 'audit'"), tables.rows("types")[:30])


def compaction_and_expiry(tables: Tables) -> None:
    tables.compact_and_expire()
    tables.append()
    tables.call("rewrite_manifests", "use_caching => false")
    tables.append()
    tables.check(with_filters=True)


def rollback(tables: Tables) -> None:
    tables.append_and_roll_back()
    assert tables.sync()["rows"] == 6
    tables.check()


def rollback_hidden_by_expiry(tables: Tables) -> None:
    tables.append_and_roll_back()
    tables.compact_and_expire()
    assert "--recover-position rows" in tables.sync(status=1)["error"]
    assert tables.sync("--recover-position=rows")["rows"] == 6
    tables.check()


def deleted_rows(tables: Tables) -> None:
    """Merging must not bring back rows that a delete file hides."""
    tables.delete("copy-on-write", 1)
    tables.append()
    tables.delete("merge-on-read", max(row["kafka_offset"] for row in tables.rows()) - 1)
    assert any(task.delete_files for task in tables.table().scan().plan_files())
    for _ in range(11):
        tables.append()
    tables.check(with_filters=True)


def deleted_last_rows(tables: Tables) -> None:
    tables.delete("copy-on-write", max(row["kafka_offset"] for row in tables.rows()))
    tables.compact_and_expire()
    assert "--recover-position property" in tables.sync(status=1)["error"]
    assert tables.sync("--recover-position=property")["rows"] == 0
    tables.append()
    tables.check()


def running_writer(tables: Tables) -> None:
    """Without maintenance, since Spark fails if files that it rewrites are merged at the same time."""
    trial, options = tables.trial, ["--commit-interval=200ms", "--no-maintenance", *tables.destination]
    writer = trial.start("writer", *tables.topics.command, "table", "sync", "orders", *options)

    def advance() -> None:
        tables.topics.write("orders", new_order, 6)
        trial.until("the new rows", lambda: tables.table().scan().count() >= len(tables.rows()))

    advance()
    tables.compact_and_expire()
    advance()
    snapshot = tables.table().metadata.current_snapshot_id
    advance()
    tables.call("rollback_to_snapshot", f"snapshot_id => {snapshot}")
    advance()
    tables.delete("copy-on-write", 2)
    trial.kill("catalog")
    tables.topics.write("orders", old_order, 6)
    tables.lake.start_catalog()
    for broker in BROKERS:
        tables.cluster.kill(broker)
        advance()
        tables.cluster.restart(broker)
    writer.terminate()
    assert writer.wait(WAIT_S) == 0
    trial.kill("writer")
    tables.check()


STEPS = [
    types_and_evolution,
    rollback_of_a_rewrite,
    bucket_without_catalog,
    merged_files,
    examples_of_the_manual,
    expired_snapshots,
    compaction_and_expiry,
    rollback,
    rollback_hidden_by_expiry,
    deleted_rows,
    deleted_last_rows,
    running_writer,
]


def iceberg(trial: Trial, cluster: Cluster) -> str:
    tables = Tables(trial, cluster)
    for step in STEPS:
        print(f"iceberg: {step.__name__.replace('_', ' ')}", flush=True)
        step(tables)
    return f"three readers return the expected rows for {tables.comparisons} queries"
