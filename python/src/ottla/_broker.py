"""A broker and a cluster of three, for tests."""

from __future__ import annotations

import atexit
import os
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from typing import TypeVar

from ottla._faults import Faults
from ottla._node import HOST, Node, reserve_port

NODE_IDS = (1, 2, 3)
# So many nodes must run for a cluster to decide anything.
MAJORITY = 2
CLUSTER_SETTINGS = {"default.replication.factor": 3, "min.insync.replicas": 2}

Self = TypeVar("Self", bound="_Nodes")


class _Nodes(Faults):
    """Nodes that are started together, and removed together."""

    def __init__(self, cleanup: ExitStack, nodes: Sequence[Node], timeout: float) -> None:
        self._owner = os.getpid()
        self._nodes = nodes
        self._timeout = timeout
        for node in nodes:
            node.spawn()
        for node in nodes:
            node.wait_until_ready(timeout)
        self._cleanup = cleanup.pop_all()
        # Also keeps the nodes running if the caller keeps only their address.
        atexit.register(self.stop)

    @property
    def bootstrap_servers(self) -> str:
        """The address for clients, as `127.0.0.1:PORT`. Those of a cluster's nodes are separated by commas."""
        return ",".join(node.address for node in self._nodes)

    @property
    def registry_url(self) -> str:
        """The schema registry, as `http://127.0.0.1:PORT` unless the settings have another address.

        Those of a cluster's nodes are separated by commas.
        """
        return ",".join(node.registry_url for node in self._nodes)

    @property
    def http_url(self) -> str:
        """The (first) node's HTTP listener, with `/metrics` and `/faults`, as `http://127.0.0.1:PORT`."""
        return f"http://{HOST}:{self._nodes[0].http_port}"

    def stop(self) -> None:
        """Ends all processes and deletes their data. Further calls do nothing."""
        # A forked child must leave its parent's broker alone.
        if os.getpid() == self._owner:
            atexit.unregister(self.stop)
            self._cleanup.close()

    def __enter__(self: Self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.stop()

    def __repr__(self) -> str:
        return f"<ottla.{type(self).__name__} {self.bootstrap_servers}>"


class Broker(_Nodes):
    """A running broker on a free port of 127.0.0.1, with its data in a temporary directory.

    The process and its data are removed by `stop`, at the end of a `with` block, and at the latest when this Python
    process ends, even by SIGKILL.
    """

    def __init__(self, settings: Mapping[str, object] | None = None, *, timeout: float = 30.0) -> None:
        """Starts the broker, and waits up to `timeout` seconds until it is ready.

        `settings` have Kafka's names, such as `{"num.partitions": 3}`; paths in them must be absolute. Environment
        variables have no effect on the broker.

        Raises StartError, and ValueError for `listeners`, `log.dirs` and `ottla.http.listener`, which this class sets.
        """
        with ExitStack() as cleanup:
            super().__init__(cleanup, [Node(cleanup, settings or {}, {})], timeout)

    def log(self) -> str:
        """What the broker has logged so far. Also works after `stop`."""
        return self._nodes[0].log()


class Cluster(_Nodes):
    """The nodes 1, 2 and 3, each like a `Broker`, and each a voter of the metadata quorum.

    By default, topics have three replicas and `min.insync.replicas=2`, so it serves while any one node is down.
    """

    def __init__(self, settings: Mapping[str, object] | None = None, *, timeout: float = 30.0) -> None:
        """Starts the nodes, all with `settings`, and waits up to `timeout` seconds for each.

        Raises as `Broker` does, and ValueError also for the ids of nodes and the settings of the quorum.
        """
        settings = {**CLUSTER_SETTINGS, **(settings or {})}
        with ExitStack() as cleanup:
            ports = {node_id: reserve_port(cleanup) for node_id in NODE_IDS}
            quorum = {
                "controller.listener.names": "CONTROLLER",
                "controller.quorum.voters": [f"{node_id}@{HOST}:{port}" for node_id, port in ports.items()],
            }
            nodes = [Node(cleanup, settings, {**quorum, "node.id": node_id}, port) for node_id, port in ports.items()]
            super().__init__(cleanup, nodes, timeout)

    def stop_node(self, node_id: int) -> None:
        """Stops a node by SIGTERM: the others take over its partitions first. Does nothing if it is down."""
        self._node(node_id).stop(self._timeout)

    def kill_node(self, node_id: int) -> None:
        """Ends a node by SIGKILL. Does nothing if it is down."""
        self._node(node_id).kill()

    def start_node(self, node_id: int) -> None:
        """Starts a node again with its address and data, and waits until it serves. Raises StartError.

        A node cannot serve alone: if both others are down, this returns at once, and the next start waits for both.
        """
        if not any(node.is_running() for node in self._nodes):
            self._outages += 1
        self._node(node_id).spawn()
        if sum(node.is_running() for node in self._nodes) >= MAJORITY:
            for node in self._nodes:
                node.wait_until_ready(self._timeout)

    def log(self) -> str:
        """What the nodes have logged so far, one after the other. Also works after `stop`."""
        return "".join(f"node {node_id}:\n{self._node(node_id).log()}" for node_id in NODE_IDS)

    def _node(self, node_id: int) -> Node:
        if node_id not in NODE_IDS:
            raise ValueError(f"there is no node {node_id!r}: the nodes are 1, 2 and 3")
        return self._nodes[NODE_IDS.index(node_id)]
