"""commands.py BOOTSTRAP CLIENT_ID TOPIC: Commands.java with confluent-kafka, which cannot describe producers.

It also runs with librdkafka 2.6, in Python 3.11.
"""

import sys
import threading

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec  # type: ignore[attr-defined]

BOOTSTRAP, CLIENT_ID, TOPIC = sys.argv[1:]
TIMEOUT_S = 60
COMMON: dict[str, str | int | float | bool] = {"bootstrap.servers": BOOTSTRAP, "client.id": CLIENT_ID, "log_level": 2}
COMMON["topic.metadata.refresh.interval.ms"] = 10_000
READING = COMMON | {"group.id": TOPIC, "auto.offset.reset": "earliest"}


def say(*words: object) -> None:
    sys.stdout.write(" ".join(map(str, words)) + "\n")
    sys.stdout.flush()


def consume() -> None:
    consumer = Consumer(READING)
    consumer.subscribe([TOPIC])
    while (record := consumer.poll()) is not None:
        if record.error():
            print(record.error(), file=sys.stderr)
        else:
            say("record", record.partition(), record.offset(), int(record.value() or b""))


def write(producer: Producer, first: int) -> None:
    errors: list[KafkaError | None] = []
    for number in range(first, first + 20):
        for partition in range(3):
            value = b"%-1000d" % number
            producer.produce(TOPIC, value, partition=partition, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(TIMEOUT_S) == 0 and not any(errors), errors


def seek(offset: int) -> int | None:
    consumer = Consumer(READING | {"group.id": "unused", "enable.auto.commit": False})
    consumer.assign([TopicPartition(TOPIC, 0, offset)])
    record = consumer.poll(TIMEOUT_S)
    assert record is not None and not record.error(), record and record.error()
    consumer.close()
    return record.offset()


def main() -> None:
    idempotent = Producer(COMMON | {"enable.idempotence": True})
    transactional = Producer(COMMON | {"transactional.id": TOPIC})
    transactional.init_transactions(TIMEOUT_S)
    admin = AdminClient(COMMON)
    threading.Thread(target=consume, daemon=True).start()
    for line in sys.stdin:
        results: list[object] = []
        match line.split():
            case ["write", first]:
                write(idempotent, int(first))
            case ["commit" | "abort" as end, first]:
                transactional.begin_transaction()
                write(transactional, int(first))
                (transactional.commit_transaction if end == "commit" else transactional.abort_transaction)(TIMEOUT_S)
            case ["seek", offset]:
                results = [seek(int(offset))]
            case ["offsets"]:
                for which in OffsetSpec.earliest(), OffsetSpec.latest():  # type: ignore[no-untyped-call]
                    [listed] = admin.list_offsets({TopicPartition(TOPIC, 0): which}).values()
                    results.append(listed.result().offset)
            case ["delete", offset]:
                [deleted] = admin.delete_records([TopicPartition(TOPIC, 0, int(offset))]).values()
                deleted.result()
            case _:
                raise ValueError(line)
        say("done", *results)


main()
