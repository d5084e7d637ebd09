"""Measures a relayed topic, an ordinary one and Kafka in three zones, and prints rows as `name | relayed | others`.

The last row has the samples for the table that compares Ottla with Kafka, as `name | [relayed, Kafka]`.
The programs are those in OTTLA_BIN. The load is described in docs/reference/benchmark-method.md.
"""

import argparse
import itertools
import json
import os
import random
import re
import signal
import statistics
import struct
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Message, Producer
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from hosts import SUBNET, Host, create_bridge, run
from measure import cpu_ms, running, shown
from slow_bucket import GET_S, PUT_S, SlowBucket
from sweep import UNSHARE

JARS = Path(__file__).resolve().parents[3] / ".venv/java/lib/*"
TIMEOUT_S = 120
PARTITIONS, RECORD_BYTES, RECORDS_PER_S = 12, 4000, 500
# The default of ottla.relay.linger.ms.
LINGER_S = 0.25
# Dollars at AWS's list prices: for a GiB between zones, and for a request to S3.
GIB_PRICE, REQUEST_PRICES = 0.02, {"PUT": 5e-6, "POST": 5e-6, "LIST": 5e-6, "GET": 4e-7}

CROSSINGS = "bytes between zones for each byte written"
DOLLARS = "dollars for the traffic and the requests of a TiB"
REQUEST = "a single produce request, median ms"
ACKNOWLEDGED = "from a record's send to its acknowledgement, median ms"
DELIVERED = "from a record's send to its consumer, 99th percentile ms"
CPU = "brokers' CPU seconds per GB"
DIGITS = {CROSSINGS: 2, DOLLARS: 0, REQUEST: 0, ACKNOWLEDGED: 0, DELIVERED: 0, CPU: 1}

type Figures = dict[str, list[float]]


class Zone:
    """A host with one broker and its clients."""

    def __init__(self, number: int, home: Path) -> None:
        self.number, self.rack, self.home = number, f"zone-{number}", home / str(number)
        self.home.mkdir()
        self.host = Host(number, self.home, round_trip_s=0)
        others = ", ".join(f"{SUBNET}.{other}" for other in (1, 2, 3) if other != number)
        self.host.add_rules([f"ip saddr {{ {others} }} counter"])
        self.client: dict[str, str | int | float | bool] = {
            "bootstrap.servers": f"{self.host.ip}:9092",
            "client.id": f"bench,az={self.rack}",
            "client.rack": self.rack,
            "log_level": 0,
        }

    def received_bytes(self) -> int:
        """What the kernel has counted from the other zones, with the headers of IP and TCP."""
        [count] = re.findall(r"bytes (\d+)", run(*self.host.command_prefix, "nft", "list", "ruleset"))
        return int(count)

    def enter(self) -> None:
        """Moves this thread into the zone, and with it the threads that it starts."""
        with (self.home / "namespace").open() as namespace:
            os.setns(namespace, os.CLONE_NEWNET)

    def broker_command(self, is_kafka: bool) -> list[str]:
        properties = self.home / "properties"
        settings = {
            "node.id": self.number,
            "broker.rack": self.rack,
            "process.roles": "broker,controller",
            "listeners": f"PLAINTEXT://{self.host.ip}:9092,CONTROLLER://{self.host.ip}:9093",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": ",".join(f"{number}@{SUBNET}.{number}:9093" for number in (1, 2, 3)),
            "log.dirs": self.home / ("kafka" if is_kafka else "ottla"),
            "min.insync.replicas": 2,
            "replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector",
            **({} if is_kafka else {"ottla.relay.storage": "s3://bench/relay"}),
        }
        properties.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        program = [f"{os.environ['OTTLA_BIN']}/ottla-broker"]
        if is_kafka:
            java = ["java", "-Xms1g", "-Xmx1g", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-cp", str(JARS)]
            formatting = ["kafka.tools.StorageTool", "format", "-t", "MkU3OEVBNTcwNTJENDM2Qk", "-c", str(properties)]
            subprocess.run([*java, *formatting], check=True, capture_output=True, timeout=TIMEOUT_S)
            program = [*java, "kafka.Kafka"]
        return [*self.host.command_prefix, *program, str(properties)]


@contextmanager
def brokers(zones: list[Zone], is_kafka: bool) -> Iterator[list[int]]:
    """Yields the ids of the processes."""
    with ExitStack() as cleanup:
        pids = [cleanup.enter_context(running(it.broker_command(is_kafka), subprocess.DEVNULL)).pid for it in zones]
        admin = AdminClient(zones[0].client)
        wait_for("three brokers", lambda: len(admin.list_topics(timeout=TIMEOUT_S).brokers) == len(zones))
        yield pids


def wait_for(what: str, is_reached: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not is_reached():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.2)


class Load:
    """The clients of one topic. Each method runs in a thread of its own until `is_over` is set."""

    def __init__(self, topic: str) -> None:
        self.topic, self.is_over, self.filler = topic, threading.Event(), os.urandom(RECORD_BYTES - 8)
        # The milliseconds of each record since the start of the turn.
        self.latencies: Figures = defaultdict(list)
        self.errors: list[KafkaError] = []

    def send(self, producer: Producer, key: int, figure: str) -> None:
        def note(error: KafkaError | None, record: Message) -> None:
            if error:
                self.errors.append(error)
            self.latencies[figure].append((record.latency() or 0) * 1000)

        producer.produce(self.topic, struct.pack("d", time.monotonic()) + self.filler, str(key), on_delivery=note)

    def produce(self, zone: Zone) -> None:
        zone.enter()
        producer, began = Producer(zone.client | {"enable.idempotence": True, "linger.ms": 100}), time.monotonic()
        for number in itertools.takewhile(lambda _: not self.is_over.is_set(), itertools.count()):
            while time.monotonic() < began + number / RECORDS_PER_S:
                producer.poll(0.005)
            self.send(producer, number, ACKNOWLEDGED)
        assert producer.flush(TIMEOUT_S) == 0

    def probe(self, zone: Zone) -> None:
        """Sends one record at a time. Without the random pause, the requests would fall into step with the objects."""
        zone.enter()
        producer = Producer(zone.client | {"enable.idempotence": True, "linger.ms": 0, "socket.nagle.disable": True})
        while not self.is_over.wait(random.uniform(0, LINGER_S)):
            self.send(producer, random.getrandbits(32), REQUEST)
            assert producer.flush(TIMEOUT_S) == 0

    def consume(self, zone: Zone) -> None:
        zone.enter()
        consumer = Consumer(zone.client | {"group.id": self.topic})
        consumer.subscribe([self.topic])
        while not self.is_over.is_set():
            for record in consumer.consume(500, 0.02):
                if not record.error():
                    [sent] = struct.unpack_from("d", record.value() or b"")
                    self.latencies[DELIVERED].append((time.monotonic() - sent) * 1000)
        consumer.close()


class Bench:
    def __init__(self, home: Path, is_quick: bool) -> None:
        create_bridge()
        self.zones, self.bucket = [Zone(number, home) for number in (1, 2, 3)], SlowBucket(f"{SUBNET}.254")
        os.environ.update(self.bucket.variables, NO_PROXY="*")
        self.turns, self.turn_s = (1, 3) if is_quick else (3, 8)

    def measure(self, pids: list[int], topic: str, settings: dict[str, str], warm_up_s: float) -> Figures:
        admin = AdminClient(self.zones[0].client)
        admin.create_topics([NewTopic(topic, PARTITIONS, 3, config=settings)])[topic].result(TIMEOUT_S)
        load = Load(topic)
        with ThreadPoolExecutor(3 * len(self.zones)) as pool:
            clients = [pool.submit(work, it) for work in (load.produce, load.probe, load.consume) for it in self.zones]
            try:
                wait_for("the first records", lambda: bool(load.latencies[DELIVERED]))
                time.sleep(warm_up_s)
                turns = [self.turn(pids, load) for _ in range(self.turns)]
            finally:
                load.is_over.set()
        for client in clients:
            client.result()
        assert not load.errors, load.errors[0]
        return {name: [turn[name] for turn in turns] for name in DIGITS}

    def used(self, pids: list[int]) -> Counter[str]:
        crossed = sum(zone.received_bytes() for zone in self.zones)
        return self.bucket.requests + Counter(crossed=crossed, cpu_ms=round(sum(map(cpu_ms, pids))))

    def turn(self, pids: list[int], load: Load) -> dict[str, float]:
        before, load.latencies = self.used(pids), defaultdict(list)
        time.sleep(self.turn_s)
        used = self.used(pids) - before
        latencies, load.latencies = load.latencies, defaultdict(list)
        written = (len(latencies[ACKNOWLEDGED]) + len(latencies[REQUEST])) * RECORD_BYTES
        dollars = used["crossed"] / 2**30 * GIB_PRICE + sum(used[it] * price for it, price in REQUEST_PRICES.items())
        return {
            CROSSINGS: used["crossed"] / written,
            DOLLARS: dollars / written * 2**40,
            REQUEST: statistics.median(latencies[REQUEST]),
            ACKNOWLEDGED: statistics.median(latencies[ACKNOWLEDGED]),
            DELIVERED: statistics.quantiles(latencies[DELIVERED], n=100)[-1],
            CPU: used["cpu_ms"] / 1000 / (written / 1e9),
        }


def compare(bench: Bench, with_kafka: bool) -> None:
    with brokers(bench.zones, is_kafka=False) as pids:
        others = {"an ordinary topic": bench.measure(pids, "ordinary", {}, bench.turn_s)}
        relayed = bench.measure(pids, "relayed", {"ottla.relay.enable": "true"}, bench.turn_s)
    if with_kafka:
        with brokers(bench.zones, is_kafka=True) as pids:
            others["Kafka"] = bench.measure(pids, "ordinary", {}, 4 * bench.turn_s)
    ratio = statistics.median(relayed[CPU]) / statistics.median(others["an ordinary topic"][CPU])
    notes = {
        REQUEST: f"; {(LINGER_S + PUT_S + GET_S) * 1000:.0f}: the linger, a PUT and a GET",
        CPU: f"; ratio to an ordinary topic {ratio:.2f}",
    }
    for name, digits in DIGITS.items():
        compared = "; ".join(f"{shown(*it[name], digits=digits)}: {what}" for what, it in others.items())
        print(f"relayed topic: {name} | {shown(*relayed[name], digits=digits)} | {compared}{notes.get(name, '')}")
    if with_kafka:
        print(f"{CROSSINGS}, with the relay | {json.dumps([relayed[CROSSINGS], others['Kafka'][CROSSINGS]])}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quick", action="store_true", help="one short turn")
    parser.add_argument("--without-kafka", action="store_true")
    parser.add_argument("--directory", type=Path, default=tempfile.gettempdir(), help="for about 3 GB of data")
    options = parser.parse_args()
    # The first process of the namespaces measures.
    if os.getpid() == 1 and "ZONES_HOME" in os.environ:
        compare(Bench(Path(os.environ["ZONES_HOME"]), options.quick), not options.without_kafka)
        return
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    if subprocess.run([*UNSHARE, "nft", "add table ip faults"]).returncode:
        print("relayed topic | - | skipped: needs root or user namespaces, and a kernel with nftables")
        return
    with tempfile.TemporaryDirectory(prefix="zones-", dir=options.directory.resolve()) as home:
        subprocess.run([*UNSHARE, sys.executable, "-B", *sys.argv], env=os.environ | {"ZONES_HOME": home}, check=True)


if __name__ == "__main__":
    main()
