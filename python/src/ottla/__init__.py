"""A Kafka-compatible broker for tests.

    with ottla.Broker() as broker:
        producer = Producer({"bootstrap.servers": broker.bootstrap_servers})

In pytest, the fixture `ottla_broker` is such a broker, with the settings of the fixture `ottla_settings`.
"""

from ottla._broker import Broker, StartError
from ottla._programs import find_program

__all__ = ["Broker", "StartError", "find_program"]
