"""worker.py BOOTSTRAP GROUP TOPIC CLIENT_ID: a member of a share group with confluent-kafka. It behaves like Worker.java."""
import json
import sys
import threading
import time

from confluent_kafka import AcknowledgeType, KafkaException, ShareConsumer

BOOTSTRAP, GROUP, TOPIC, CLIENT_ID = sys.argv[1:]
closing = threading.Event()


def listen():
    sys.stdin.readline()
    closing.set()


def decision(record):
    if record.value() in (b"release", b"reject"):
        return record.value().decode()
    return "release" if record.offset() % 10 == 7 and record.delivery_count() == 1 else "accept"


threading.Thread(target=listen, daemon=True).start()
with ShareConsumer({"bootstrap.servers": BOOTSTRAP, "group.id": GROUP, "share.acknowledgement.mode": "explicit",
                    "client.id": CLIENT_ID, "fetch.wait.max.ms": 100, "reconnect.backoff.max.ms": 200, "log_level": 2}) as consumer:
    consumer.subscribe([TOPIC])
    while not closing.is_set():
        try:
            records = list(consumer.poll(0.1))
        except KafkaException as error:
            if error.args[0].fatal():
                raise
            print(error, file=sys.stderr)
            continue
        if not records:
            continue
        got_at = time.monotonic()
        for record in records:
            if record.error():
                raise KafkaException(record.error())
            consumer.acknowledge(record, AcknowledgeType[decision(record).upper()])
        confirmed = {place.partition for place, error in consumer.commit_sync(10).items() if error is None}
        deliveries = [[r.partition(), r.offset(), r.delivery_count(), decision(r), r.partition() in confirmed] for r in records]
        print(json.dumps({"got_at": got_at, "at": time.monotonic(), "records": deliveries}), flush=True)
