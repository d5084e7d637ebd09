"""SeaweedFS, Iceberg's REST catalog, and the engines that query its tables, all on loopback."""

import json
import os
import subprocess
from contextlib import closing
from datetime import UTC, date, datetime
from decimal import Decimal
from http.client import HTTPConnection
from pathlib import Path
from unittest.mock import patch

from pyarrow import parquet  # type: ignore[import-untyped]
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.table import Table

from table_records import Row
from table_rows import exact
from trial import INSTALLED, ROOT, WAIT_S, Trial

KEY, SECRET, REGION = "tests", "the-secret-of-the-tests", "us-east-1"


def http_status(port: int, path: str, method: str = "GET") -> int:
    try:
        with closing(HTTPConnection("127.0.0.1", port, timeout=WAIT_S)) as connection:
            connection.request(method, path)
            return connection.getresponse().status
    except OSError:
        return 0


def start_seaweedfs(trial: Trial) -> str:
    """Returns the endpoint of a server with the bucket `lake`."""
    user = {"name": KEY, "credentials": [{"accessKey": KEY, "secretKey": SECRET}], "actions": ["Admin"]}
    (trial.home / "s3.json").write_text(json.dumps({"identities": [user]}))
    options = """-logtostderr server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -master.peers=none
        -master.volumeSizeLimitMB=1024 -volume.max=20 -volume.minFreeSpace=0 -filer -filer.localSocket=filer.sock
        -s3 -s3.config=s3.json -s3.localSocket=s3.sock -s3.port.iceberg=0"""
    ports = {part: next(trial.ports) for part in ("master", "volume", "filer", "s3")}
    for part, port in ports.items():
        options += f" -{part}.port={port} -{part}.port.grpc={port + 1}"
        trial.callback(Path(f"/tmp/seaweedfs-{part}-grpc-{port + 1}.sock").unlink, missing_ok=True)
    trial.start("seaweedfs", ROOT / ".venv/seaweedfs/bin/weed", *options.split())
    trial.until("SeaweedFS", lambda: http_status(ports["s3"], "/status") == 200)
    trial.until("the bucket", lambda: http_status(ports["filer"], "/buckets/lake/", "POST") in (201, 409))
    return f"http://127.0.0.1:{ports['s3']}"


class Lake:
    def __init__(self, trial: Trial) -> None:
        # No client may find the user's own credentials, or ask an instance metadata service.
        kept = {name: value for name, value in os.environ.items() if not name.startswith(("AWS_", "OTTLA_CATALOG"))}
        trial.enter_context(patch.dict(os.environ, kept, clear=True))
        os.environ.update(AWS_EC2_METADATA_DISABLED="true", AWS_REGION=REGION, SPARK_LOCAL_IP="127.0.0.1")
        os.environ.update(dict.fromkeys(["AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE", "OTTLA_CONFIG"], os.devnull))
        self.trial, self.port, self.endpoint = trial, next(trial.ports), start_seaweedfs(trial)
        os.environ.update(AWS_ENDPOINT_URL=self.endpoint, AWS_ACCESS_KEY_ID=KEY, AWS_SECRET_ACCESS_KEY=SECRET)
        self.url = f"http://127.0.0.1:{self.port}"
        self.storage = {
            "io-impl": "org.apache.iceberg.aws.s3.S3FileIO",
            "s3.endpoint": self.endpoint,
            "s3.path-style-access": "true",
            "s3.region": REGION,
            "s3.access-key-id": KEY,
            "s3.secret-access-key": SECRET,
        }
        self.start_catalog()
        self.catalog = RestCatalog("lake", uri=self.url, **self.storage)

    def start_catalog(self) -> None:
        settings = {"port": self.port, "uri": "jdbc:sqlite:catalog.db", "clients": 1, "jdbc.schema-version": "V1"}
        settings |= {"warehouse": "s3://lake/tables", **self.storage}
        arguments = [f"{key}={value}" for key, value in settings.items()]
        self.trial.start_java("catalog", "Catalog", *arguments, system="iceberg/catalog")
        self.trial.until("the catalog", lambda: http_status(self.port, "/v1/config") == 200)


def sql_literal(value: object) -> str:
    if isinstance(value, Decimal):
        return f"CAST('{value}' AS DECIMAL(38, {len(str(value).partition('.')[2])}))"
    if isinstance(value, bytes):
        return f"unhex('{value.hex()}')"
    if isinstance(value, (str, date)):
        return f"'{str(value).removesuffix('+00:00')}'"
    return "NULL" if value is None else str(value)


class Spark:
    form = staticmethod(exact)

    def __init__(self, lake: Lake) -> None:
        self.trial, self.statements = lake.trial, 0
        catalog = {"type": "rest", "uri": lake.url, "cache-enabled": "false", **lake.storage}
        settings = {
            "master": "local[1]",
            "ui.enabled": "false",
            "driver.host": "127.0.0.1",
            "sql.shuffle.partitions": 1,
            "sql.codegen.wholeStage": "false",
            "sql.session.timeZone": "UTC",
            "sql.parquet.outputTimestampType": "TIMESTAMP_MICROS",
            "sql.extensions": "org.apache.iceberg.spark.extensions.IcebergSparkSessionExtensions",
            "sql.defaultCatalog": "lake",
            "sql.catalog.lake": "org.apache.iceberg.spark.SparkCatalog",
            **{f"sql.catalog.lake.{key}": value for key, value in catalog.items()},
        }
        packages = "java.lang", "java.lang.invoke", "java.nio", "java.util", "sun.nio.ch", "sun.util.calendar"
        options = [f"--add-opens=java.base/{name}=ALL-UNNAMED" for name in packages]
        options += ["-Dio.netty.tryReflectionSetAccessible=true", "--sun-misc-unsafe-memory-access=allow"]
        options += [f"-Dspark.{key}={value}" for key, value in settings.items()]
        self.trial.start_java("spark", *options, "Sql", system="iceberg/spark", stdin=subprocess.PIPE)

    def source(self, table: Table) -> str:
        return ".".join(table.name())

    def query(self, statement: str) -> list[Row]:
        self.statements += 1
        result, pipe = self.trial.home / f"result-{self.statements}", self.trial.programs["spark"].stdin
        assert pipe
        pipe.write(f"{result.name} {' '.join(statement.splitlines())}\n".encode())
        pipe.flush()
        self.trial.until(f"the result of {statement[:200]}", result.with_suffix(".done").exists)
        return parquet.read_table(result).to_pylist() if result.exists() else []


class ClickHouse:
    def __init__(self, lake: Lake) -> None:
        self.trial, self.endpoint = lake.trial, lake.endpoint

    def form(self, value: object) -> object:
        """ClickHouse has no null lists, maps or structs, and has one type for strings and one for timestamps."""
        if isinstance(value, dict):
            return {name: form for name, field in value.items() if (form := self.form(field))} or None
        if isinstance(value, (list, tuple)):
            return [self.form(item) for item in value] or None
        if isinstance(value, datetime):
            value = value.replace(tzinfo=value.tzinfo or UTC)
        return None if value is None else exact(value.encode() if isinstance(value, str) else value)

    def source(self, table: Table) -> str:
        location, file = table.metadata_location.removeprefix("s3://").rsplit("/metadata/", 1)
        settings = f"SETTINGS iceberg_metadata_file_path = 'metadata/{file}'"
        return f"icebergS3('{self.endpoint}/{location}/', '{KEY}', '{SECRET}', {settings})"

    def query(self, statement: str) -> list[Row]:
        script = "import chdb, sys; sys.stdout.buffer.write(chdb.query(sys.argv[1], 'Parquet').bytes())"
        statement = f"SELECT * FROM ({statement}) SETTINGS output_format_parquet_string_as_string = 0"
        command = [f"{INSTALLED}/iceberg/bin/python", "-c", script, statement]
        with open(self.trial.home / "clickhouse.parquet", "wb") as result:
            status = subprocess.call(command, stdout=result, env={**os.environ, "TZ": "UTC"}, timeout=WAIT_S)
        assert status == 0, f"ClickHouse fails on {statement[:200]}"
        return list(parquet.read_table(result.name).to_pylist())
