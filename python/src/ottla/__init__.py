"""A Kafka-compatible broker for tests.

    with ottla.Broker() as broker:
        producer = Producer({"bootstrap.servers": broker.bootstrap_servers})

In pytest, the fixture `ottla_broker` is such a broker, with the settings of the fixture `ottla_settings`.
`ottla_cluster` is a `Cluster` of three. Both fail requests on demand: see `Broker.fault`.
"""

from ottla._broker import Broker, Cluster
from ottla._faults import Fault, FaultError
from ottla._node import StartError
from ottla._programs import find_program

__all__ = ["Broker", "Cluster", "Fault", "FaultError", "StartError", "find_program"]
