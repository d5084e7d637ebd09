"""A light, steady load from librdkafka with its default timeouts, and the record of its progress."""

import threading
import time
from functools import partial
from itertools import pairwise
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from cases import Case
from nodes import WAIT_S, log, wait_for

TOPIC = "records"
ACKS_ONE_TOPIC = "acks-1"
# These names hash to different partitions of the offsets topic, so that different brokers coordinate them.
GROUPS = ("a", "b", "c")
WRITE_INTERVAL_S = 1
POLL_INTERVAL_S = 0.2


def position(record: Message) -> tuple[int, int]:
    """The partition of a record, and its sequence number in that partition."""
    partition, key = record.partition(), record.key()
    assert partition is not None and key is not None
    return partition, int(key)


class Workload:
    def __init__(self, bootstrap: str, record_bytes: int, case: Case) -> None:
        assignment = case.layout.assignment()
        self.partitions = range(len(assignment))
        self.settings: dict[str, Any] = {"bootstrap.servers": bootstrap}
        self.value = bytes(record_bytes)
        self.is_writing, self.is_running = True, True
        self.sent_per_partition = 0
        self.errors: list[str] = []
        self.read: dict[str, set[tuple[int, int]]] = {group: set() for group in GROUPS}
        self.leader_epochs = [0 for _ in self.partitions]
        # The times at which each activity succeeded.
        self.successes: dict[str, list[float]] = {
            **{f"writes to partition {index}": [] for index in self.partitions},
            **{f"reads of group {group} from partition {index}": [] for group in GROUPS for index in self.partitions},
            **{f"commits of group {group}": [] for group in GROUPS},
        }
        admin = AdminClient(self.settings)
        names = [TOPIC, ACKS_ONE_TOPIC] if case.has_acks_one else [TOPIC]
        topics = [NewTopic(name, len(assignment), replica_assignment=assignment) for name in names]
        for created in admin.create_topics(topics).values():
            created.result(WAIT_S)
        self.acks_one = Producer({**self.settings, "acks": 1}) if case.has_acks_one else None
        self.acknowledged_by_leader: set[tuple[int, int]] = set()
        self.producer = Producer({**self.settings, "enable.idempotence": True})
        self.consumers = {group: self.subscribe(group) for group in GROUPS}
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()
        wait_for("the first writes, reads and commits", lambda: all(self.successes.values()))

    def subscribe(self, group: str) -> Consumer:
        settings = {"group.id": group, "auto.offset.reset": "earliest", "on_commit": partial(self.on_commit, group)}
        consumer = Consumer({**self.settings, **settings, "auto.commit.interval.ms": 1000 * WRITE_INTERVAL_S})
        consumer.subscribe([TOPIC])
        return consumer

    def run(self) -> None:
        next_write, number = time.monotonic(), 0
        while self.is_running:
            if self.acks_one is not None and self.is_writing:
                number += 1
                for index in self.partitions:
                    self.acks_one.produce(ACKS_ONE_TOPIC, self.value, str(number), index, on_delivery=self.on_acks_one)
                self.acks_one.poll(0)
            if self.is_writing and time.monotonic() >= next_write:
                next_write = time.monotonic() + WRITE_INTERVAL_S
                key = str(self.sent_per_partition)
                self.sent_per_partition += 1
                for index in self.partitions:
                    self.producer.produce(TOPIC, self.value, key, index, on_delivery=self.on_delivery)
            time.sleep(POLL_INTERVAL_S)
            self.producer.poll(0)
            for group, consumer in self.consumers.items():
                for record in consumer.consume(1000, 0):
                    self.on_record(group, record)

    def on_delivery(self, error: KafkaError | None, record: Message) -> None:
        index, number = position(record)
        if error:
            self.errors.append(f"record {number} of partition {index}: {error}")
        else:
            self.successes[f"writes to partition {index}"].append(time.monotonic())

    def on_acks_one(self, error: KafkaError | None, record: Message) -> None:
        if error:
            self.errors.append(f"record {position(record)} with acks=1: {error}")
        else:
            self.acknowledged_by_leader.add(position(record))

    def on_record(self, group: str, record: Message) -> None:
        if record.error():
            log(f"group {group}: {record.error()}")
            return
        index, number = position(record)
        self.read[group].add((index, number))
        self.leader_epochs[index] = max(self.leader_epochs[index], record.leader_epoch() or 0)
        self.successes[f"reads of group {group} from partition {index}"].append(time.monotonic())

    def on_commit(self, group: str, error: KafkaError | None, partitions: list[TopicPartition]) -> None:
        if not error and not any(partition.error for partition in partitions):
            self.successes[f"commits of group {group}"].append(time.monotonic())

    def gaps_s(self, since: float) -> dict[str, float]:
        """For each activity, the longest interval without a success between `since` and now."""
        gaps = {}
        for activity, successes in self.successes.items():
            times = [since, *(at for at in successes if at > since), time.monotonic()]
            gaps[activity] = max(later - earlier for earlier, later in pairwise(times))
        return gaps

    def stop_and_verify(self) -> None:
        """Every record must be acknowledged, read by every group, and stored exactly once and in order."""
        self.is_writing = False
        assert self.producer.flush(WAIT_S) == 0, "some writes were never acknowledged"
        assert not self.errors, f"writes failed: {self.errors}"
        wait_for(
            "every group to read every record",
            lambda: all(len(read) == self.sent_per_partition * len(self.partitions) for read in self.read.values()),
        )
        self.is_running = False
        self.thread.join()
        expected = list(range(self.sent_per_partition))
        for index, stored in enumerate(self.read_topic(TOPIC)):
            assert stored == expected, f"partition {index} contains {stored} instead of 0 to {expected[-1]}"
        if self.acks_one is not None:
            assert self.acks_one.flush(WAIT_S) == 0 and self.acknowledged_by_leader, (
                "writes with acks=1 got no response"
            )
            wait_for("all records that were acknowledged with acks=1", lambda: not self.missing_acks_one(), 20)

    def missing_acks_one(self) -> set[tuple[int, int]]:
        """The last of these records become visible only when they are committed."""
        stored = {(index, key) for index, keys in enumerate(self.read_topic(ACKS_ONE_TOPIC)) for key in keys}
        missing = self.acknowledged_by_leader - stored
        count = len(self.acknowledged_by_leader)
        log(f"{len(missing)} of {count} records with acks=1 are missing: {sorted(missing)[:9]}")
        return missing

    def read_topic(self, topic: str) -> list[list[int]]:
        settings = {"group.id": "verification", "enable.auto.commit": False, "enable.partition.eof": True}
        consumer = Consumer({**self.settings, **settings})
        consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in self.partitions])
        stored: list[list[int]] = [[] for _ in self.partitions]
        finished: set[int | None] = set()
        while len(finished) < len(self.partitions):
            record = consumer.poll(WAIT_S)
            assert record is not None, "timed out reading the topic after the repair"
            if error := record.error():
                assert error.code() == KafkaError._PARTITION_EOF, f"cannot read the topic: {error}"
                finished.add(record.partition())
            else:
                index, number = position(record)
                stored[index].append(number)
        consumer.close()
        return stored
