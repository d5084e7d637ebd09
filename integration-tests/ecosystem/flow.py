"""Feeds a system the steps 0, 1, 2 and so on of every key, and checks that just these arrive in its topics."""

import random
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import KafkaError, TopicPartition

from cluster import BROKERS, PARTITIONS, Cluster
from diagnosis import expect_no_problems
from trial import WAIT_S

KEYS = 60
PAUSE_S = 0.002
STEPS_PER_PHASE = 30
STEPS_MAX = 50_000
# Longer than the 90 s after which a group counts as stuck or as falling behind.
DIAGNOSIS_S = 105
COMMIT_INTERVAL_S_MAX = 5


def plain(value: bytes) -> tuple[int, int]:
    key, step = map(int, value.split())
    return key, step


class Output:
    """Reads a topic's committed records. `decode` finds the key and the step in a value."""

    def __init__(
        self, cluster: Cluster, topic: str, decode: Callable[[bytes], tuple[int, int]] = plain, may_repeat: bool = False
    ) -> None:
        cluster.create(topic)
        self.cluster, self.topic, self.decode, self.may_repeat = cluster, topic, decode, may_repeat
        self.begin()

    def begin(self) -> None:
        self.next_steps, self.records = [0] * KEYS, [0] * PARTITIONS
        self.ended: set[int] = set()
        self.consumer = self.cluster.consumer("unused")
        self.consumer.assign([TopicPartition(self.topic, partition, 0) for partition in range(PARTITIONS)])

    def read(self) -> None:
        for record in self.consumer.consume(10_000, 0.05):
            partition = record.partition() or 0
            if error := record.error():
                assert error.code() == KafkaError._PARTITION_EOF, error
                self.ended.add(partition)
                continue
            key, step = self.decode(record.value() or b"")
            expected = self.next_steps[key]
            assert step == expected or (self.may_repeat and step < expected), (
                f"{self.topic}-{partition} has step {step} of key {key} at {record.offset()}, instead of {expected}"
            )
            self.next_steps[key] += step == expected
            self.records[partition] += 1

    def has(self, steps: int) -> bool:
        self.read()
        return min(self.next_steps) >= steps

    def has_ended(self) -> bool:
        self.read()
        return len(self.ended) == PARTITIONS

    def read_again(self, steps: int) -> str:
        """A kill may have lost what the first reader had seen already."""
        self.begin()
        self.cluster.trial.until(f"the end of {self.topic}", self.has_ended)
        assert self.next_steps == [steps] * KEYS, f"the keys of {self.topic} have {self.next_steps} of {steps} steps"
        assert all(self.records), f"{self.topic} has partitions without records, so a kill may have hit nothing"
        return f"{self.topic} has all {steps * KEYS} records in order, {sum(self.records) - steps * KEYS} repeated"


class Flow:
    """Calls `write` with keys and steps in the background. The system has got the first `steps` already."""

    def __init__(self, cluster: Cluster, write: Callable[[int, int], None], *outputs: Output, steps: int = 0) -> None:
        self.cluster, self.write, self.outputs, self.steps = cluster, write, outputs, steps
        self.is_over = threading.Event()
        self.feeding = ThreadPoolExecutor().submit(self.feed)
        cluster.trial.callback(self.is_over.set)

    def feed(self) -> None:
        while not self.is_over.is_set():
            assert self.steps < STEPS_MAX, "the trial takes too long"
            for key in range(KEYS):
                self.write(key, self.steps)
                self.is_over.wait(PAUSE_S)
            self.steps += 1

    def wait_for(self, steps: int, when: str) -> None:
        def has_arrived() -> bool:
            if self.feeding.done():
                self.feeding.result()
            return all(output.has(steps) for output in self.outputs)

        self.cluster.trial.until(f"records {when}", has_arrived)
        print(f"  {steps * KEYS} records have arrived {when}", flush=True)

    def advance(self, when: str) -> None:
        """Waits for records of every key that are not written yet."""
        self.wait_for(self.steps + STEPS_PER_PHASE, when)

    def diagnose(self) -> None:
        """Must come before any fault, since faults cause real problems."""
        self.advance("after the start")
        deadline = time.monotonic() + DIAGNOSIS_S
        while time.monotonic() < deadline:
            self.advance("before a diagnosis")
            # Records arrive just after a commit, but a diagnosis must hold at any age of a transaction.
            time.sleep(random.uniform(0, COMMIT_INTERVAL_S_MAX))
            expect_no_problems(self.cluster)

    def kill_each_broker(self) -> None:
        """This also hits the coordinators of all groups and transactions."""
        for broker in BROKERS:
            self.advance(f"before broker {broker} is killed")
            self.cluster.kill(broker)
            self.advance("while it is down")
            self.cluster.restart(broker)

    def finish(self) -> str:
        self.is_over.set()
        self.feeding.result(WAIT_S)
        self.wait_for(self.steps, "at the end")
        return "; ".join(output.read_again(self.steps) for output in self.outputs)
