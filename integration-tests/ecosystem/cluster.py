"""A cluster of scripts/cluster in a trial's directory."""

import os
import signal
import subprocess
from typing import Any

from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AdminClient, PartitionMetadata  # type: ignore[attr-defined]
from confluent_kafka.cimpl import NewTopic

from trial import ROOT, WAIT_S, Trial

BROKERS = (1, 2, 3)
PARTITIONS = 6


class Cluster:
    def __init__(self, trial: Trial) -> None:
        self.trial = trial
        self.topics: list[str] = []
        self.ports = {f"OTTLA_PORT_{broker}": str(next(trial.ports)) for broker in BROKERS}
        self.bootstrap = ",".join(f"127.0.0.1:{port}" for port in self.ports.values())
        self.client: dict[str, Any] = {
            "bootstrap.servers": self.bootstrap,
            "log_level": 0,
            "reconnect.backoff.max.ms": 500,
        }
        trial.callback(self.script, "stop")
        self.script("start")
        self.admin = AdminClient(self.client)

    def script(self, command: str) -> None:
        variables = {**os.environ, **self.ports, "CLUSTER_DIR": str(self.trial.home)}
        variables["KAFKA_OTTLA_REGISTRY_LISTENER"] = "127.0.0.1:0"
        subprocess.run([ROOT / "scripts/cluster", command], env=variables, check=True, stdout=subprocess.DEVNULL)

    def create(self, topic: str) -> None:
        self.admin.create_topics([NewTopic(topic, PARTITIONS, len(BROKERS))])[topic].result(WAIT_S)
        self.topics.append(topic)

    def partitions(self) -> list[tuple[str, PartitionMetadata]]:
        topics = self.admin.list_topics(timeout=WAIT_S).topics
        return [(name, partition) for name, topic in topics.items() for partition in topic.partitions.values()]

    def pids(self) -> dict[str, int]:
        lines = (self.trial.home / "pids").read_text().splitlines()
        return {name: int(pid) for name, pid, _ in map(str.split, lines)}

    def kill(self, broker: int) -> None:
        led = {topic for topic, partition in self.partitions() if partition.leader == broker}
        assert led >= set(self.topics), f"broker {broker} leads only partitions of {led}"
        os.kill(self.pids()[f"broker-{broker}"], signal.SIGKILL)

    def restart(self, broker: int) -> None:
        before = self.pids()
        self.script("start")
        started = [name for name, pid in self.pids().items() if pid != before[name]]
        assert started == [f"broker-{broker}"], f"broker {broker} was killed, but {started} were down"
        self.trial.until("full ISRs", lambda: all(len(each.isrs) == len(BROKERS) for _, each in self.partitions()))

    def consumer(self, group: str) -> Consumer:
        """Neither joins nor commits."""
        reading = {"isolation.level": "read_committed", "auto.offset.reset": "error", "enable.partition.eof": True}
        consumer = Consumer({**self.client, **reading, "group.id": group, "enable.auto.commit": False})
        self.trial.callback(consumer.close)
        return consumer

    def wait_for_commits(self, group: str, topic: str, records: int) -> None:
        consumer, partitions = self.consumer(group), [TopicPartition(topic, index) for index in range(PARTITIONS)]
        self.trial.until(
            f"the group {group} to commit {records} records",
            lambda: sum(partition.offset for partition in consumer.committed(partitions, WAIT_S)) == records,
        )
