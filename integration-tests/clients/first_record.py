"""first_record.py COUNT: starts that many brokers as the pytest fixture does, one after the other. Prints for each the
milliseconds from the call to the acknowledgement of the first record, whose topic does not exist before."""

from __future__ import annotations

import sys
import time

from confluent_kafka import KafkaError, Producer

import ottla


def first_record_ms() -> float:
    results: list[KafkaError | None] = []
    began = time.perf_counter()
    with ottla.Broker() as broker:
        producer = Producer({"bootstrap.servers": broker.bootstrap_servers})
        producer.produce("first", b"record", on_delivery=lambda error, _: results.append(error))
        producer.flush(30)
        took = time.perf_counter() - began
        del producer
    assert results == [None], results
    return took * 1000


for _ in range(int(sys.argv[1])):
    print(first_record_ms())
