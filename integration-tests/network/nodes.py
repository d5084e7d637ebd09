"""A cluster with one host for each node, and the faults between them."""

import os
import re
import subprocess
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import closing
from datetime import UTC, datetime
from http.client import HTTPConnection
from pathlib import Path

from cases import Case, Fault, Link, Port
from hosts import Host, create_bridge

HTTP_PORT = 9095
# Separate coordinators have the ids from this one on, and brokers those from 1.
FIRST_COORDINATOR_ID = 11
PACKET_BYTES_MAX = 1200
# The deadline for steps that are not under test, such as the start of a node.
WAIT_S = 90


def log(text: str) -> None:
    """Uses the same clock as the logs of the nodes."""
    print(datetime.now(UTC).time().isoformat("milliseconds"), text, flush=True)


def wait_for(what: str, is_reached: Callable[[], object], timeout_s: float = WAIT_S) -> None:
    log(f"waiting for {what}")
    deadline = time.monotonic() + timeout_s
    while not is_reached():
        assert time.monotonic() < deadline, f"timed out after {timeout_s} s waiting for {what}"
        time.sleep(1)


def program(name: str) -> Path:
    return Path(os.environ["OTTLA_BIN"], name)


class Node:
    def __init__(self, node_id: int, home: Path, round_trip_s: float) -> None:
        self.id, self.directory, self.log = node_id, home / f"node-{node_id}", home / f"node-{node_id}.log"
        self.is_broker = node_id < FIRST_COORDINATOR_ID
        self.directory.mkdir()
        self.host = Host(node_id, self.directory, round_trip_s)

    def configure(self, voters: list[Node], case: Case) -> None:
        listeners = {}
        if self.is_broker:
            listeners["broker"] = f"PLAINTEXT://{self.address(Port.DATA)}"
        if self in voters:
            listeners["controller"] = f"CONTROLLER://{self.address(Port.QUORUM)}"
        settings = {
            "node.id": self.id,
            "process.roles": ",".join(listeners),
            "listeners": ",".join(listeners.values()),
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": ",".join(f"{node.id}@{node.address(Port.QUORUM)}" for node in voters),
            "log.dirs": self.directory / "data",
            "min.insync.replicas": case.min_insync_replicas,
            "offsets.topic.num.partitions": 3,
            "offsets.topic.replication.factor": case.layout.replication_factor,
            "group.initial.rebalance.delay.ms": 0,
            "ottla.durability": case.durability,
            "ottla.http.listener": self.address(HTTP_PORT),
        }
        (self.directory / "properties").write_text("".join(f"{key}={value}\n" for key, value in settings.items()))

    def address(self, port: int) -> str:
        return f"{self.host.ip}:{port:d}"

    def start(self) -> None:
        path = program("ottla-broker" if self.is_broker else "ottla-coordinator")
        with self.log.open("ab") as output:
            self.process = subprocess.Popen(
                [*self.host.command_prefix, path, self.directory / "properties"], stdout=output, stderr=output
            )

    def stop(self) -> None:
        self.process.terminate()
        assert self.process.wait(WAIT_S) == 0, f"node {self.id} did not stop cleanly"

    def get(self, path: str) -> str | None:
        """The response body, if the node is listening and the status is 200."""
        assert self.process.poll() is None, f"node {self.id} exited with status {self.process.returncode}"
        with closing(HTTPConnection(self.host.ip, HTTP_PORT, timeout=WAIT_S)) as connection:
            try:
                connection.request("GET", path)
            except ConnectionRefusedError:
                return None
            response = connection.getresponse()
            return response.read().decode() if response.status == 200 else None

    def is_ready(self) -> bool:
        return self.get("/readyz") is not None

    def leader_term(self) -> int:
        """The term in which this node leads the quorum, or 0 if it does not."""
        gauges = dict(re.findall(r"^ottla_quorum_(\w+) (\d+)$", self.get("/metrics") or "", re.MULTILINE))
        return int(gauges["term"]) if gauges.get("is_leader") == "1" else 0


class Cluster:
    """Its processes end with the PID namespace of the case."""

    def __init__(self, case: Case, home: Path) -> None:
        create_bridge()
        self.layout = case.layout
        ids = {role: number for number, role in enumerate(case.layout.voters, FIRST_COORDINATOR_ID)}
        ids.update((role, number) for number, role in enumerate(case.layout.brokers, 1))
        self.roles = {role: Node(number, home, case.round_trip_s if number == 1 else 0) for role, number in ids.items()}
        self.brokers = [self.roles[role] for role in case.layout.brokers]
        self.voters = [self.roles[role] for role in case.layout.voters]
        self.nodes = list(dict.fromkeys(self.voters + self.brokers))
        self.bootstrap = ",".join(node.address(Port.DATA) for node in self.brokers)
        for node in self.nodes:
            node.configure(self.voters, case)
            node.start()
        self.wait_until_ready()

    def wait_until_ready(self) -> None:
        wait_for("all nodes to be ready", lambda: all(node.is_ready() for node in self.nodes))

    def restart(self, node: Node) -> None:
        log(f"restarting node {node.id}")
        node.stop()
        node.start()
        wait_for(f"node {node.id} to be ready", node.is_ready)

    def controller(self) -> Node | None:
        leaders = {term: node for node in self.voters if (term := node.leader_term())}
        return leaders[max(leaders)] if leaders else None

    def assign_roles(self) -> None:
        controller, planned = self.controller(), self.roles["controller"]
        if controller and controller.is_broker != planned.is_broker:
            # The tie-breaker leads, and hands over when it stops.
            self.restart(controller)
            controller = self.controller()
        assert controller and controller.is_broker == planned.is_broker, "the cluster has no suitable controller"
        swapped = {controller: planned, planned: controller}
        self.roles = {role: swapped.get(node, node) for role, node in self.roles.items()}
        log(", ".join(f"{role} is node {node.id}" for role, node in self.roles.items()))

    def inject(self, fault: Fault, links: tuple[Link, ...]) -> None:
        rules: dict[Host, list[str]] = defaultdict(list)
        for link in links:
            source, target = self.roles[link.source].host, self.roles[link.target].host
            requests = f"ip saddr {source.ip} tcp dport {link.port:d}"
            responses = f"ip saddr {target.ip} tcp sport {link.port:d}"
            if fault == Fault.DROPPED:
                rules[target].append(f"{requests} drop")
                rules[source].append(f"{responses} drop")
            elif fault == Fault.REFUSED:
                rules[target].append(f"{requests} reject with tcp reset")
            elif fault == Fault.LARGE_PACKETS:
                rules[target].append(f"{requests} meta length > {PACKET_BYTES_MAX} drop")
                rules[source].append(f"{responses} meta length > {PACKET_BYTES_MAX} drop")
            elif fault == Fault.FORGOTTEN:
                for port in source.source_ports(target.ip, link.port):
                    rules[target].append(f"{requests} tcp sport {port} drop")
                    rules[source].append(f"{responses} tcp dport {port} drop")
        assert rules, "the fault affects no connection"
        for host, added in rules.items():
            host.add_rules(added)
            log(f"firewall of {host.ip}: {'; '.join(added)}")

    def repair(self) -> None:
        for node in self.nodes:
            node.host.remove_rules()
        log("removed the firewall rules")

    def health(self) -> str:
        command = [str(program("ottla")), "--bootstrap", self.bootstrap, "health"]
        # The empty environment keeps the user's profiles and credentials out of the test.
        result = subprocess.run(
            command, text=True, env={}, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=WAIT_S
        )
        log(f"ottla health: {result.stdout.strip()}")
        return result.stdout

    def logged(self, pattern: str) -> list[str]:
        return [line for node in self.nodes for line in node.log.read_text().splitlines() if re.search(pattern, line)]
