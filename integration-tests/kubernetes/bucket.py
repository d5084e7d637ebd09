"""An S3 server on the machine of the tests, which pods can reach."""

import json
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import requests
from namespace import DEPLOY, listens, until

KEY, SECRET = "writer", "of-the-writer"
S3_PORT, FILER_PORT = 8333, 8888


@contextmanager
def bucket(name: str, directory: Path) -> Iterator[dict[str, str]]:
    """Runs SeaweedFS with one bucket, and yields the environment variables for its clients."""
    address = socket.gethostbyname(socket.gethostname())
    user = {"name": KEY, "credentials": [{"accessKey": KEY, "secretKey": SECRET}], "actions": ["Admin"]}
    (directory / "s3.json").write_text(json.dumps({"identities": [user]}))
    options = f"""-logtostderr server -dir=. -ip={address} -master.telemetry=false -master.peers=none
        -master.volumeSizeLimitMB=64 -volume.max=20 -volume.minFreeSpace=0 -filer -filer.port={FILER_PORT}
        -s3 -s3.config=s3.json -s3.port={S3_PORT} -s3.port.iceberg=0"""

    def create() -> bool:
        with suppress(requests.RequestException):
            return requests.post(f"http://{address}:{FILER_PORT}/buckets/{name}/", timeout=30).status_code in (201, 409)
        return False

    with subprocess.Popen([DEPLOY.parent / ".venv/seaweedfs/bin/weed", *options.split()], cwd=directory) as server:
        try:
            until("the bucket", lambda: listens(address, S3_PORT) and create())
            yield {
                "AWS_ENDPOINT_URL": f"http://{address}:{S3_PORT}",
                "AWS_REGION": "us-east-1",
                "AWS_ACCESS_KEY_ID": KEY,
                "AWS_SECRET_ACCESS_KEY": SECRET,
                "AWS_EC2_METADATA_DISABLED": "true",
            }
        finally:
            server.kill()
