"""Faults on demand, by the JSON of the brokers' HTTP listeners."""

from __future__ import annotations

import base64
import json
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from typing import Any, Literal

from ottla._node import HOST, Node

# A broker gives up before that.
CALL_SECONDS = 30.0


class FaultError(RuntimeError):
    """A rule or an event was refused, or no broker has answered. The message says why."""


class _GoneError(FaultError):
    """What the request names does not exist, or no node runs."""


class Fault:
    """A rule. It holds until `remove`, or until the end of a `with` block."""

    def __init__(self, call: Callable[[str, str], Any], rule_id: int) -> None:
        self._call = call
        self.id = rule_id
        self._is_removed = False
        self._last_hits: int | None = None

    @property
    def hits(self) -> int:
        """How many requests it has hit, on all nodes together. Also works after its removal.

        Raises FaultError if the rule has vanished otherwise, as when all nodes were stopped.
        """
        if not self._is_removed:
            return int(self._call("GET", f"/{self.id}")["hits"])
        if self._last_hits is None:
            raise FaultError("the rule was gone before its removal, so that its hits are unknown")
        return self._last_hits

    def remove(self) -> None:
        """Does nothing if the rule is gone already."""
        if not self._is_removed:
            with suppress(_GoneError):
                self._last_hits = self._call("DELETE", f"/{self.id}")["hits"]
            self._is_removed = True

    def __enter__(self) -> Fault:
        return self

    def __exit__(self, *exception: object) -> None:
        self.remove()

    def __repr__(self) -> str:
        return f"<ottla.Fault {self.id}>"


class Faults:
    """The rules and events of `Broker` and `Cluster`. All of them raise FaultError.

    An event returns once it has begun, with sentences about what was done.
    """

    #: User and password, for brokers with logins or an authorizer. The user needs Alter on the cluster.
    fault_login: tuple[str, str] | None = None
    _nodes: Sequence[Node]
    # How often the nodes have started anew without any rules, whose ids begin again then.
    _outages = 0

    def fault(
        self,
        action: Literal["error", "lose-response", "delay", "disconnect"],
        error: str | None = None,
        *,
        delay_ms: int | None = None,
        api: str | None = None,
        topic: str | None = None,
        group: str | None = None,
        client_id: str | None = None,
        transactional_id: str | None = None,
        after: int = 0,
        times: int | None = None,
    ) -> Fault:
        """Fails the requests that meet all given conditions: lets `after` of them pass, and hits the next `times`.

            with broker.fault("error", "NOT_ENOUGH_REPLICAS", api="produce", times=2) as fault:
                ...
            assert fault.hits == 2

        With "error" and "disconnect", a request is not carried out. With "lose-response" it is, and then its
        connection closes. With "delay" it is carried out `delay_ms` later.
        """
        rule = {
            "action": action,
            "error": error,
            "delay_ms": delay_ms,
            "api": api,
            "topic": topic,
            "group": group,
            "client_id": client_id,
            "transactional_id": transactional_id,
            "after": after,
            "times": times,
        }
        outages = self._outages

        def call(method: str, path: str) -> object:
            if outages != self._outages:
                raise _GoneError("the rule has ended with the last node")
            return self._call(method, path)

        return Fault(call, self._call("POST", "", rule)["id"])

    def rebalance(self, group: str) -> list[str]:
        """Every member of the group loses its partitions, and gets some again."""
        return self._start(event="rebalance", group=group)

    def expire_member(self, group: str, member: str | None = None) -> list[str]:
        """Removes a member as if its session had expired. Without `member`, the coordinator chooses one."""
        return self._start(event="expire-member", group=group, member=member)

    def fence(self, transactional_id: str) -> list[str]:
        """Fences a transactional producer and aborts its transaction, as if a successor had started."""
        return self._start(event="fence", transactional_id=transactional_id)

    def move_leader(self, topic: str, partition: int | None = None) -> list[str]:
        """Makes another replica the leader of a partition, or of each. A single broker begins a new epoch."""
        return self._start(event="move-leader", topic=topic, partition=partition)

    def _start(self, **event: object) -> list[str]:
        return list(self._call("POST", "/events", event)["done"])

    def _call(self, method: str, path: str, body: object = None) -> Any:  # noqa: ANN401 (JSON)
        node = next((node for node in self._nodes if node.is_running()), None)
        if node is None:
            raise _GoneError("no node is running")
        headers = {"Content-Type": "application/json"}
        if self.fault_login:
            headers["Authorization"] = f"Basic {base64.b64encode(':'.join(self.fault_login).encode()).decode()}"
        try:
            # Not urllib, which obeys http_proxy.
            with closing(HTTPConnection(HOST, node.http_port, timeout=CALL_SECONDS)) as connection:
                connection.request(method, f"/faults{path}", None if body is None else json.dumps(body), headers)
                response = connection.getresponse()
                answer = json.load(response)
        except (OSError, HTTPException, ValueError) as error:
            raise FaultError(f"the broker at {node.address} has not answered: {error}") from error
        if response.status == 200:
            return answer
        advice = "; set fault_login to a user and a password" if response.status == 401 else ""
        raise (_GoneError if response.status == 404 else FaultError)(answer["error"] + advice)
