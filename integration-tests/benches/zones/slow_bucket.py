"""A bucket in memory with the S3 requests that the relay needs. It counts them, and answers as slowly as a cloud's."""

import collections
import contextlib
import email.utils
import re
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, unquote, urlsplit

# Assumptions near the published latencies of Amazon S3.
PUT_S, GET_S = 0.1, 0.04


class SlowBucket(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, ip: str) -> None:
        super().__init__((ip, 0), Handler)
        self.objects: dict[str, bytes] = {}
        self.requests: collections.Counter[str] = collections.Counter()
        self.variables = {"AWS_ENDPOINT_URL": f"http://{ip}:{self.server_port}"}
        self.variables |= dict.fromkeys(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_REGION"], "bench")
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def answer(self, method: str, key: str, query: dict[str, str], body: bytes) -> tuple[int, bytes]:
        self.requests["LIST" if method == "GET" and not key else method] += 1
        time.sleep(PUT_S if method == "PUT" else GET_S)
        if method == "PUT":
            self.objects[key] = body
            return 200, b""
        if method == "POST":
            keys = re.findall("<Key>(.*?)</Key>", body.decode())
            for deleted in keys:
                self.objects.pop(deleted, None)
            results = "".join(f"<Deleted><Key>{deleted}</Key></Deleted>" for deleted in keys)
            return 200, f"<DeleteResult>{results}</DeleteResult>".encode()
        if not key:
            return 200, f"<ListBucketResult>{self.listing(query.get('prefix', ''))}</ListBucketResult>".encode()
        return (200, self.objects[key]) if key in self.objects else (404, b"<Error><Code>NoSuchKey</Code></Error>")

    def listing(self, prefix: str) -> str:
        """The objects and the folders in one folder."""
        files, folders = [], set()
        for key, data in sorted(self.objects.copy().items()):
            name, slash, _ = key.removeprefix(prefix).partition("/")
            if key.startswith(prefix) and slash:
                folders.add(f"<CommonPrefixes><Prefix>{prefix}{name}/</Prefix></CommonPrefixes>")
            elif key.startswith(prefix):
                modified = f"<LastModified>{time.strftime('%FT%TZ', time.gmtime())}</LastModified>"
                files.append(f"<Contents><Key>{key}</Key><Size>{len(data)}</Size>{modified}</Contents>")
        return "".join([*files, *sorted(folders)])


class Handler(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True
    server: SlowBucket

    def log_message(self, format: str, *arguments: object) -> None:
        pass

    def handle(self) -> None:
        # The brokers are killed with their connections open.
        with contextlib.suppress(ConnectionError):
            super().handle()

    def serve(self) -> None:
        url, request = urlsplit(self.path), self.rfile.read(int(self.headers["Content-Length"] or 0))
        key = unquote(url.path[1:].partition("/")[2])
        status, body = self.server.answer(self.command, key, dict(parse_qsl(url.query)), request)
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("ETag", '"unused"')
        self.send_header("Last-Modified", email.utils.formatdate(usegmt=True))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_PUT = do_POST = serve
