"""A light, steady load from librdkafka with its default timeouts, and the record of its progress."""

import itertools
import threading
import time
from functools import partial
from typing import Any, Optional

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from nodes import BROKER_IDS, WAIT_S, log, wait_for

TOPIC = "records"
# One partition for each order of the replicas, which makes the brokers equal by symmetry.
ASSIGNMENT = [list(order) for order in itertools.permutations(BROKER_IDS)]
PARTITIONS = range(len(ASSIGNMENT))
# These names hash to different partitions of the offsets topic, so each broker coordinates one group.
GROUPS = ("a", "b", "c")
WRITE_INTERVAL_S = 1
POLL_INTERVAL_S = 0.2


def position(record: Message) -> tuple[int, int]:
    """The partition of a record, and its sequence number in that partition."""
    partition, key = record.partition(), record.key()
    assert partition is not None and key is not None
    return partition, int(key)


class Workload:
    def __init__(self, bootstrap: str, record_bytes: int) -> None:
        self.settings: dict[str, Any] = {"bootstrap.servers": bootstrap}
        self.value = bytes(record_bytes)
        self.is_writing, self.is_running = True, True
        self.sent_per_partition = 0
        self.errors: list[str] = []
        self.read: dict[str, set[tuple[int, int]]] = {group: set() for group in GROUPS}
        self.leader_epochs = [0 for _ in PARTITIONS]
        # The times at which each activity succeeded.
        self.successes: dict[str, list[float]] = {
            **{f"writes to partition {index}": [] for index in PARTITIONS},
            **{f"reads of group {group} from partition {index}": [] for group in GROUPS for index in PARTITIONS},
            **{f"commits of group {group}": [] for group in GROUPS},
        }
        admin = AdminClient(self.settings)
        admin.create_topics([NewTopic(TOPIC, len(ASSIGNMENT), replica_assignment=ASSIGNMENT)])[TOPIC].result(WAIT_S)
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
        next_write = time.monotonic()
        while self.is_running:
            if self.is_writing and time.monotonic() >= next_write:
                next_write = time.monotonic() + WRITE_INTERVAL_S
                key = str(self.sent_per_partition)
                self.sent_per_partition += 1
                for index in PARTITIONS:
                    self.producer.produce(TOPIC, self.value, key, index, on_delivery=self.on_delivery)
            time.sleep(POLL_INTERVAL_S)
            self.producer.poll(0)
            for group, consumer in self.consumers.items():
                for record in consumer.consume(1000, 0):
                    self.on_record(group, record)

    def on_delivery(self, error: Optional[KafkaError], record: Message) -> None:
        index, number = position(record)
        if error:
            self.errors.append(f"record {number} of partition {index}: {error}")
        else:
            self.successes[f"writes to partition {index}"].append(time.monotonic())

    def on_record(self, group: str, record: Message) -> None:
        if record.error():
            log(f"group {group}: {record.error()}")
            return
        index, number = position(record)
        self.read[group].add((index, number))
        self.leader_epochs[index] = max(self.leader_epochs[index], record.leader_epoch() or 0)
        self.successes[f"reads of group {group} from partition {index}"].append(time.monotonic())

    def on_commit(self, group: str, error: Optional[KafkaError], partitions: list[TopicPartition]) -> None:
        if not error and not any(partition.error for partition in partitions):
            self.successes[f"commits of group {group}"].append(time.monotonic())

    def gaps_s(self, since: float) -> dict[str, float]:
        """For each activity, the longest interval without a success between `since` and now."""
        gaps = {}
        for activity, successes in self.successes.items():
            times = [since, *(at for at in successes if at > since), time.monotonic()]
            gaps[activity] = max(later - earlier for earlier, later in zip(times, times[1:]))
        return gaps

    def stop_and_verify(self) -> None:
        """Every record must be acknowledged, read by every group, and stored exactly once and in order."""
        self.is_writing = False
        assert self.producer.flush(WAIT_S) == 0, "some writes were never acknowledged"
        assert not self.errors, f"writes failed: {self.errors}"
        wait_for(
            "every group to read every record",
            lambda: all(len(read) == self.sent_per_partition * len(PARTITIONS) for read in self.read.values()),
        )
        self.is_running = False
        self.thread.join()
        expected = list(range(self.sent_per_partition))
        for index, stored in enumerate(self.read_topic()):
            assert stored == expected, f"partition {index} contains {stored} instead of 0 to {expected[-1]}"

    def read_topic(self) -> list[list[int]]:
        settings = {"group.id": "verification", "enable.auto.commit": False, "enable.partition.eof": True}
        consumer = Consumer({**self.settings, **settings})
        consumer.assign([TopicPartition(TOPIC, index, OFFSET_BEGINNING) for index in PARTITIONS])
        stored: list[list[int]] = [[] for _ in PARTITIONS]
        finished: set[Optional[int]] = set()
        while len(finished) < len(PARTITIONS):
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
