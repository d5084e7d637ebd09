"""Measures `ottla table sync` with the programs in OTTLA_BIN, and prints rows as `name | Ottla | compared with`.

The loads are described in docs/reference/benchmark-method.md.
"""

import argparse
import io
import itertools
import json
import os
import random
import re
import resource
import signal
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from decimal import Decimal
from pathlib import Path
from typing import IO, Any

import fastavro
from confluent_kafka import Producer

HERE = Path(__file__).resolve().parent
TIMEOUT_S = 3600
DAY_MS = 86_400_000
BACKLOG, TOPICS, RECORDS_PER_TOPIC, COMMITS = 500_000, 1000, 1000, 10_000
# More than a row group holds, so that repeating them does not help compression.
DISTINCT_RECORDS = 100_003
# The cost of a commit is the mean of this many, which includes their share of maintenance.
WINDOW = 100
# The number of keys in the larger upsert table, and how many of them one commit updates.
KEYS, UPDATES_PER_COMMIT = 10_000_000, 1000
# The number of snapshots that a table keeps by default.
SNAPSHOTS_MAX = 2000
RETENTION = "history.expire.max-snapshot-age-ms"


def orders(schema_id: int) -> Iterator[tuple[bytes, bytes]]:
    """Values of about 300 bytes, with their keys."""
    schema, dice = fastavro.parse_schema(json.loads((HERE / "order.avsc").read_text())), random.Random(1)
    words = [dice.randbytes(3).hex() for _ in range(2000)]
    for n in range(DISTINCT_RECORDS):
        skus = dice.choices(words, k=dice.randint(1, 5))
        order = {
            "id": n,
            "customer": dice.randbytes(16).hex(),
            "placed": 1_700_000_000_000 + n * 37,
            "total": Decimal(dice.randrange(10**6)).scaleb(-2),
            "status": dice.choice(["NEW", "PAID", "SENT"]),
            "address": {"street": " ".join(dice.choices(words, k=4)), "city": dice.choice(words)},
            "lines": [
                {"sku": sku, "quantity": dice.randint(1, 9), "price": dice.randrange(9999) / 100} for sku in skus
            ],
            "note": " ".join(dice.choices(words, k=26)) if n % 10 else None,
        }
        value = io.BytesIO()
        fastavro.schemaless_writer(value, schema, order)
        yield struct.pack(">BI", 0, schema_id) + value.getvalue(), f"order-{n}".encode()


@contextmanager
def running(command: list[str], output: int | IO[str]) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(command, stdout=output, stderr=subprocess.STDOUT, text=True) as process:
        limit = threading.Timer(TIMEOUT_S, process.kill)
        limit.start()
        try:
            yield process
        finally:
            limit.cancel()
            process.kill()


class Bench:
    def __init__(self, cleanup: ExitStack, programs: Path, directory: Path, is_quick: bool) -> None:
        self.divisor, self.turns = (20, 1) if is_quick else (1, 3)
        self.home = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="tables-", dir=directory)))
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.bootstrap = f"127.0.0.1:{free.getsockname()[1]}"
        settings = [f"listeners=PLAINTEXT://{self.bootstrap}", f"log.dirs={self.home}/data"]
        settings += ["ottla.http.listener=127.0.0.1:0", "ottla.registry.listener=127.0.0.1:0"]
        broker = [f"{programs}/ottla-broker", *(f"--override={setting}" for setting in settings)]
        cleanup.enter_context(running(broker, subprocess.DEVNULL))
        self.command = [f"{programs}/ottla", f"--bootstrap={self.bootstrap}", "--output=json", "--timeout=60s"]
        self.ottla("health")
        registered = json.loads(self.ottla("schema", "register", "orders-value", f"{HERE}/order.avsc"))
        self.records = itertools.cycle(orders(registered["id"]))
        self.producer = Producer({"bootstrap.servers": self.bootstrap, "enable.idempotence": True, "log_level": 0})

    def ottla(self, *arguments: str) -> bytes:
        return subprocess.check_output([*self.command, *arguments], timeout=TIMEOUT_S)

    def write(self, topic: str, count: int) -> None:
        for start in range(0, count, 50_000):
            for value, key in itertools.islice(self.records, min(50_000, count - start)):
                self.producer.produce(topic, value, key)
            assert self.producer.flush(TIMEOUT_S) == 0

    def write_keys(self, topic: str, numbers: Iterable[int]) -> None:
        for count, (number, (value, _)) in enumerate(zip(numbers, self.records, strict=False), 1):
            self.producer.produce(topic, value, b"order-%d" % number)
            if count % 50_000 == 0:
                self.producer.flush(TIMEOUT_S)
        assert self.producer.flush(TIMEOUT_S) == 0

    def sync(self, pattern: str, rows: int, *options: str) -> tuple[float, float]:
        """The CPU seconds and the peak resident MiB of a run that fills new tables."""
        with tempfile.TemporaryDirectory(dir=self.home) as lake:
            return self.sync_to(lake, pattern, rows, *options)

    def sync_to(self, lake: str, pattern: str, rows: int, *options: str) -> tuple[float, float]:
        before, peak_mib = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]), 0.0
        with tempfile.TemporaryFile("w+") as log:
            with running([*self.command, "table", "sync", pattern, "--to", lake, "--once", *options], log) as writer:
                while writer.poll() is None:
                    peak_mib = peak_memory(writer.pid) or peak_mib
                    time.sleep(0.01)
            log.seek(0)
            assert writer.returncode == 0, log.read()[-2000:]
            assert sum(event["rows"] for event in commit_events(log)) == rows
        return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before, peak_mib


def peak_memory(pid: int) -> float:
    """In MiB, or 0 if the process has ended. A child's ru_maxrss would include the memory of this process."""
    peak = re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())
    return int(peak[1]) / 1024 if peak else 0


def cpu_ms(pid: int) -> float:
    # Linux's clock for the CPU time of a process, as clock_getcpuclockid(3) returns it.
    return time.clock_gettime(~pid << 3 | 2) * 1000


def commit_events(output: IO[str]) -> Iterator[dict[str, Any]]:
    for event in (json.loads(line) for line in output if line.startswith("{")):
        if event["kind"] == "commit":
            yield event
        elif "message" in event:
            print(f"ottla: {event['topic']}: {event['message']}", file=sys.stderr)


def report(name: str, own: str, other: str = "-") -> None:
    print(f"tables: {name} | {own} | {other}", flush=True)


def shown(*values: float, digits: int = 0) -> str:
    median, low, high = (f"{of(values):,.{digits}f}" for of in (statistics.median, min, max))
    return f"{median} ({low}\N{EN DASH}{high})" if len(values) > 1 else f"{median} (once)"


def rate(bench: Bench) -> None:
    rows, own, python = BACKLOG // bench.divisor, [], []
    bench.ottla("topic", "create", "orders", "--partitions=8")
    bench.write("orders", rows)
    for _ in range(bench.turns):
        own.append(rows / bench.sync("orders", rows)[0])
        with tempfile.TemporaryDirectory(dir=bench.home) as lake:
            script = [sys.executable, f"{HERE}/pyiceberg_sink.py", bench.bootstrap, "orders", str(rows), lake]
            python.append(rows / float(subprocess.check_output(script, timeout=TIMEOUT_S)))
    size = statistics.fmean(len(value) for value, _ in itertools.islice(orders(1), 1000))
    report(f"Avro records of {size:.0f} bytes, rows per CPU second", shown(*own), f"{shown(*python)}: PyIceberg")
    report(
        "rows per CPU second, ratio to PyIceberg", shown(*(a / b for a, b in zip(own, python, strict=True)), digits=2)
    )


def backlog(bench: Bench) -> None:
    rows = BACKLOG // bench.divisor
    bench.ottla("topic", "create", "backlog", "--partitions=8")
    bench.write("backlog", rows)
    _, small = bench.sync("backlog", rows)
    bench.write("backlog", 9 * rows)
    _, large = bench.sync("backlog", 10 * rows)
    report(f"peak memory with a backlog of {10 * rows:,} records, MiB", shown(large), f"{shown(small)}: with a tenth")


def topics(bench: Bench) -> None:
    names = [f"many-{index}" for index in range(TOPICS // bench.divisor)]
    bench.ottla("topic", "create", *names, "--partitions=1")
    for name in names:
        # Otherwise the producer finds a topic's leader only with its next periodic scan.
        bench.producer.list_topics(name, TIMEOUT_S)
        bench.write(name, RECORDS_PER_TOPIC)
    _, peak = bench.sync("many-.*", len(names) * RECORDS_PER_TOPIC)
    report(f"peak memory with {len(names):,} topics of {RECORDS_PER_TOPIC:,} records, MiB", shown(peak))


def commit_costs(bench: Bench, count: int) -> tuple[float, float]:
    """Runs a writer for this many commits. Returns the CPU ms per commit around the hundredth, and at the end."""
    stopped = threading.Event()

    def feed() -> None:
        # Without a broker, a flush would block for the producer's delivery timeout of five minutes.
        while not stopped.wait(0.003):
            bench.producer.produce("commits", *next(bench.records))
            bench.producer.poll(0)

    command = [*bench.command, "table", "sync", "commits", f"--to={bench.home}", "--commit-interval=10ms"]
    feeder = threading.Thread(target=feed)
    feeder.start()
    try:
        with running(command, subprocess.PIPE) as writer:
            assert writer.stdout
            ms = [cpu_ms(writer.pid) for _ in itertools.islice(commit_events(writer.stdout), count)]
            writer.terminate()
            writer.communicate()
            assert (len(ms), writer.returncode) == (count, 0), "the writer has failed"
    finally:
        stopped.set()
        feeder.join()
    return (ms[99 + WINDOW // 2] - ms[99 - WINDOW // 2]) / WINDOW, (ms[-1] - ms[-1 - WINDOW]) / WINDOW


def commits(bench: Bench) -> None:
    @contextmanager
    def edited_metadata() -> Iterator[dict[str, Any]]:
        path = max(bench.home.glob("commits/metadata/v*.metadata.json"), key=lambda it: int(it.name[1:].split(".")[0]))
        metadata = json.loads(path.read_text())
        yield metadata
        path.write_text(json.dumps(metadata))

    count, first = COMMITS // bench.divisor, 100 + WINDOW // 2
    last = max(first, SNAPSHOTS_MAX // bench.divisor)
    bench.ottla("topic", "create", "commits", "--partitions=1")
    hundredth, _ = commit_costs(bench, first)
    # Each commit rewrites the list of snapshots, so those that are not measured run with a short list.
    with edited_metadata() as metadata:
        metadata["properties"][RETENTION] = "1000"
    commit_costs(bench, count - first - last)
    with edited_metadata() as metadata:
        del metadata["properties"][RETENTION]
    _, unexpired = commit_costs(bench, last)
    with edited_metadata() as metadata:
        for entry in metadata["snapshots"] + metadata["snapshot-log"]:
            entry["timestamp-ms"] -= 2 * DAY_MS
    expired, _ = commit_costs(bench, first)
    with edited_metadata() as final:
        old = sum(it["timestamp-ms"] < time.time() * 1000 - DAY_MS for it in final["snapshots"])
    assert old <= 1, "snapshots have not expired"
    for state, cost in (" and their expiry", expired), (f", with {len(metadata['snapshots']):,} snapshots", unexpired):
        other = f"{shown(hundredth, digits=2)}: the hundredth commit; ratio {cost / hundredth:.2f}"
        report(f"a commit after {count:,} commits{state}, CPU ms", shown(cost, digits=2), other)


def upsert_rate(bench: Bench) -> None:
    rows = BACKLOG // bench.divisor
    for topic, what, keys in ("inserts", "new keys", rows), ("updates", "five records per key", rows // 5):
        bench.ottla("topic", "create", topic, "--partitions=8")
        bench.write_keys(topic, (number % keys for number in range(rows)))
        turns = [(bench.sync(topic, rows, "--upsert")[0], bench.sync(topic, rows)[0]) for _ in range(bench.turns)]
        upserts, appends = ([rows / seconds for seconds in column] for column in zip(*turns, strict=True))
        ratio = shown(*(a / b for a, b in zip(upserts, appends, strict=True)), digits=2)
        report(f"upserts of {what}, rows per CPU second", shown(*upserts), f"{shown(*appends)}: appends; ratio {ratio}")


def update_costs(bench: Bench, keys: int) -> tuple[float, float, float]:
    """Starts a writer on a table with so many keys. Returns its CPU ms up to the first commit and for each later
    one, and its peak MiB."""
    dice, ms = random.Random(2), []
    command = [*bench.command, "table", "sync", "keys", f"--to={bench.home}", "--commit-interval=100ms"]
    with running(command, subprocess.PIPE) as writer:
        assert writer.stdout
        events, updated = commit_events(writer.stdout), 0
        for number in range(1, WINDOW + 2):
            bench.write_keys("keys", dice.sample(range(keys), UPDATES_PER_COMMIT))
            while updated < number * UPDATES_PER_COMMIT:
                updated += next(events)["updated"]
            ms.append(cpu_ms(writer.pid))
        return ms[0], (ms[-1] - ms[0]) / WINDOW, peak_memory(writer.pid)


def upsert_keys(bench: Bench) -> None:
    small, large, results = KEYS // bench.divisor // 10, KEYS // bench.divisor, []
    bench.ottla("topic", "create", "keys", "--partitions=8")
    for first, end in (0, small), (small, large):
        bench.write_keys("keys", range(first, end))
        _, filling_peak = bench.sync_to(str(bench.home), "keys", end - first, "--upsert")
        start, commit, peak = update_costs(bench, end)
        results.append((max(filling_peak, peak), start / 1000, commit))
    figures = (
        ("peak memory, MiB", 0),
        ("a start, CPU seconds", 2),
        (f"a commit of {UPDATES_PER_COMMIT:,} updates, CPU ms", 1),
    )
    for (what, digits), of_small, of_large in zip(figures, *results, strict=False):
        other = f"{shown(of_small, digits=digits)}: with a tenth; ratio {of_large / of_small:.2f}"
        report(f"upsert table with {large:,} keys, {what}", shown(of_large, digits=digits), other)


def main() -> None:
    loads = {load.__name__: load for load in (rate, backlog, topics, commits, upsert_rate, upsert_keys)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quick", action="store_true", help="one turn at a twentieth of the size")
    parser.add_argument("--directory", type=Path, default=tempfile.gettempdir(), help="for about 6 GB of data")
    parser.add_argument("loads", nargs="*", default=list(loads), help=", ".join(loads))
    options = parser.parse_args()
    if "OTTLA_BIN" not in os.environ or set(options.loads) - set(loads):
        parser.error(f"set OTTLA_BIN, and choose from these loads: {', '.join(loads)}")
    os.environ["OTTLA_CONFIG"] = os.devnull
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    for name in options.loads:
        with ExitStack() as cleanup:
            loads[name](Bench(cleanup, Path(os.environ["OTTLA_BIN"]), options.directory.resolve(), options.quick))


if __name__ == "__main__":
    main()
