"""The trial of Debezium in Kafka Connect: the snapshot of a table, and then its changes, exactly once."""

import json
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection

from cluster import Cluster
from flow import KEYS, Flow, Output
from postgresql import PostgreSQL
from trial import WAIT_S, Trial

JSON_CONVERTER = "org.apache.kafka.connect.json.JsonConverter"
SNAPSHOT_STEPS = 100
# By Debezium's letters for operations.
STATEMENTS = {
    "c": "INSERT INTO steps VALUES ({key}, {step})",
    "u": "UPDATE steps SET step = {step} WHERE key = {key} AND step = {step} - 1",
    "d": "DELETE FROM steps WHERE key = {key} AND step = {step} - 1",
}


def operation(step: int) -> str:
    return "r" if step < SNAPSHOT_STEPS else "cud"[(step - SNAPSHOT_STEPS) % 3]


def decode(value: bytes) -> tuple[int, int]:
    event = json.loads(value)
    row = event["after"] or event["before"]
    step = row["step"] + (event["op"] == "d")
    assert event["op"] == operation(step), event
    return row["key"], step


def start_connect(trial: Trial, cluster: Cluster, database: PostgreSQL, **connectors: dict[str, str]) -> None:
    """Starts a worker, and a Debezium connector for each name with its further settings."""
    port, properties = next(trial.ports), trial.home / "connect.properties"
    worker = {
        "bootstrap.servers": cluster.bootstrap,
        "group.id": "connect",
        "listeners": f"http://127.0.0.1:{port}",
        "exactly.once.source.support": "enabled",
        "plugin.discovery": "service_load",
        **{f"{kind}.storage.topic": f"connect-{kind}" for kind in ("config", "offset", "status")},
        **{f"{part}.converter": JSON_CONVERTER for part in ("key", "value")},
    }
    properties.write_text("".join(f"{key}={value}\n" for key, value in worker.items()))
    trial.start_java("connect", "org.apache.kafka.connect.cli.ConnectDistributed", properties, system="debezium")

    def request(method: str, path: str, body: str | None = None) -> tuple[int, bytes]:
        with closing(HTTPConnection("127.0.0.1", port, timeout=WAIT_S)) as connection:
            connection.request(method, path, body, {"Content-Type": "application/json"})
            response = connection.getresponse()
            return response.status, response.read()

    def is_healthy() -> bool:
        try:
            return request("GET", "/health")[0] == HTTPStatus.OK
        except ConnectionError:
            return False

    trial.until("Connect's start", is_healthy)
    common = {
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "database.hostname": "127.0.0.1",
        "database.port": str(database.port),
        "database.user": "postgres",
        "database.password": database.password,
        "database.dbname": "postgres",
        "plugin.name": "pgoutput",
        "exactly.once.support": "required",
    }
    for name, settings in connectors.items():
        names = {"slot.name": name, "publication.name": name}
        status, answer = request("PUT", f"/connectors/{name}/config", json.dumps(common | names | settings))
        assert status == HTTPStatus.CREATED, answer


def debezium(trial: Trial, cluster: Cluster) -> str:
    database, output = PostgreSQL(trial), Output(cluster, "db.public.steps", decode)
    database.execute(f"""
        CREATE TABLE steps (key int, step int, UNIQUE (key, step));
        ALTER TABLE steps REPLICA IDENTITY FULL;
        INSERT INTO steps SELECT n % {KEYS}, n / {KEYS} FROM generate_series(0, {SNAPSHOT_STEPS * KEYS - 1}) n
    """)
    connector = {
        "topic.prefix": "db",
        "message.key.columns": "public.steps:key",
        "tombstones.on.delete": "false",
        "value.converter": JSON_CONVERTER,
        "value.converter.schemas.enable": "false",
    }
    start_connect(trial, cluster, database, steps=connector)
    trial.until("the snapshot", lambda: output.has(SNAPSHOT_STEPS))

    def write(key: int, step: int) -> None:
        database.send(STATEMENTS[operation(step)].format(key=key, step=step))

    flow = Flow(cluster, write, output, steps=SNAPSHOT_STEPS)
    flow.diagnose()
    flow.kill_each_broker()
    return flow.finish()
