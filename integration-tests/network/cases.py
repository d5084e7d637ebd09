"""The list of cases.

Cases refer to nodes by their role when the fault begins. `controller` is the leader of the quorum. With
combined nodes, the other two are `node1` and `node2`. With separate coordinators, the others are `voter1` and
`voter2`, and the brokers are `broker1` to `broker3`. Roles that differ only in their number are symmetric.
In the layouts with two sites, `controller` and `near` are in one site, and `far1` and `far2` in the other.
"""

import itertools
from collections.abc import Iterator
from dataclasses import dataclass, replace
from enum import Enum, IntEnum
from typing import NamedTuple


class Port(IntEnum):
    DATA = 9092
    QUORUM = 9093


class Fault(Enum):
    DROPPED = "dropped"
    REFUSED = "refused"
    # As in a NAT that has lost its table: existing connections fall silent, and new ones work.
    FORGOTTEN = "forgotten"
    # As on a path with a smaller MTU that sends no ICMP errors.
    LARGE_PACKETS = "large-packets"


class Link(NamedTuple):
    """The connections that `source` opens to a port of `target`."""

    source: str
    target: str
    port: Port


@dataclass(frozen=True)
class Layout:
    name: str
    voters: tuple[str, ...]
    brokers: tuple[str, ...]
    replication_factor: int = 3

    def assignment(self) -> list[list[int]]:
        """The replicas of each partition. The brokers are equal by symmetry, and have the ids from 1 on."""
        ids = range(1, len(self.brokers) + 1)
        if len(ids) <= 3:
            return [list(order) for order in itertools.permutations(ids)]
        return [[(first + step) % len(ids) + 1 for step in range(self.replication_factor)] for first in range(len(ids))]

    def roles(self) -> list[str]:
        return list(dict.fromkeys(self.voters + self.brokers))

    def links(self) -> list[Link]:
        data = [Link(source, target, Port.DATA) for source in self.brokers for target in self.brokers]
        quorum = [Link(source, target, Port.QUORUM) for source in self.roles() for target in self.voters]
        return [link for link in data + quorum if link.source != link.target]


COMBINED = Layout("combined", ("controller", "node1", "node2"), ("controller", "node1", "node2"))
SEPARATE = Layout("separate", ("controller", "voter1", "voter2"), ("broker1", "broker2", "broker3"))
FOUR = Layout("four", COMBINED.voters, (*COMBINED.brokers, "broker1"))
FIVE = Layout("five", COMBINED.voters, (*COMBINED.brokers, "broker1", "broker2"))
SITES = Layout("sites", ("controller", "far1", "tie-breaker"), ("controller", "far1"), replication_factor=2)
SITES_OF_TWO = Layout("sites-of-two", SITES.voters, ("controller", "far1", "near", "far2"), replication_factor=4)


@dataclass(frozen=True)
class Case:
    name: str
    layout: Layout
    fault: Fault | None = None
    links: tuple[Link, ...] = ()
    begins_idle: bool = False
    durability: str = "durable"
    # The fault outlasts the recovery time of a degraded broker, and the case waits for that broker's return.
    is_long: bool = False
    restarts_nodes: bool = False
    min_insync_replicas: int = 2
    # A second producer writes with acks=1, and must lose nothing either.
    has_acks_one: bool = False
    # The role that is restarted while the fault lasts.
    restarts_in_fault: str | None = None
    # Between one broker and all other hosts.
    round_trip_s: float = 0


def distinct(layout: Layout, count: int) -> list[tuple[str, ...]]:
    """The ordered selections of `count` roles, without those that are equal by symmetry."""
    first: dict[tuple[str, ...], tuple[str, ...]] = {}
    for roles in itertools.permutations(layout.roles(), count):
        first.setdefault(tuple(role.rstrip("123") for role in roles), roles)
    return list(first.values())


def scopes(layout: Layout) -> Iterator[tuple[str, list[Link], list[Fault]]]:
    """Sets of links that fail together, each with its name and its faults. A set may be empty."""
    blocked = [Fault.DROPPED, Fault.REFUSED]
    for port in Port:
        name, links = port.name.lower(), [link for link in layout.links() if link.port == port]
        for source, target in distinct(layout, 2):
            yield f"{source}-to-{target}/{name}", [link for link in links if link == (source, target, port)], blocked
        for (role,) in distinct(layout, 1):
            yield f"all-to-{role}/{name}", [link for link in links if link.target == role], blocked
            yield f"{role}-to-all/{name}", [link for link in links if link.source == role], blocked
    for one, other in distinct(layout, 2):
        links = [link for link in layout.links() if {link.source, link.target} == {one, other}]
        yield f"{one}-and-{other}", links, [Fault.DROPPED, Fault.LARGE_PACKETS]
    for (role,) in distinct(layout, 1):
        links = [link for link in layout.links() if role in (link.source, link.target)]
        yield f"{role}-and-all", links, [Fault.DROPPED, Fault.LARGE_PACKETS, Fault.FORGOTTEN]


def layout_cases(layout: Layout) -> Iterator[Case]:
    seen = set()
    for name, links, faults in scopes(layout):
        for fault in faults:
            # Only records fill large packets, and they do not pass through the quorum port.
            has_effect = any(link.port == Port.DATA or fault != Fault.LARGE_PACKETS for link in links)
            if has_effect and (fault, *links) not in seen:
                seen.add((fault, *links))
                yield Case(f"{layout.name}/{name}/{fault.value}", layout, fault, tuple(links))
    yield Case(f"{layout.name}/no-fault/rolling-restart", layout, restarts_nodes=True)
    yield Case(f"{layout.name}/no-fault/distant-broker", layout, round_trip_s=0.03)


def cut(layout: Layout, one: tuple[str, ...], other: tuple[str, ...]) -> Case:
    """All packets between two groups of nodes are dropped."""
    pairs = {frozenset(pair) for pair in itertools.product(one, other)}
    links = tuple(link for link in layout.links() if frozenset((link.source, link.target)) in pairs)
    return Case(f"{layout.name}/{'+'.join(one)}-and-{'+'.join(other)}/dropped", layout, Fault.DROPPED, links)


def further_layout_cases() -> Iterator[Case]:
    yield replace(cut(SITES, ("controller",), ("far1",)), min_insync_replicas=1)
    yield cut(SITES_OF_TWO, ("controller", "near"), ("far1", "far2"))
    yield replace(cut(FOUR, ("node1",), ("broker1",)), has_acks_one=True)
    yield cut(FOUR, ("broker1",), COMBINED.brokers)
    yield replace(cut(FIVE, ("broker1",), ("broker2",)), has_acks_one=True)
    yield cut(FIVE, ("node1",), ("node2", "broker1", "broker2"))
    for layout in FOUR, FIVE:
        yield Case(f"{layout.name}/no-fault/rolling-restart", layout, restarts_nodes=True, has_acks_one=True)


def all_cases() -> dict[str, Case]:
    cases = {case.name: case for layout in (COMBINED, SEPARATE) for case in layout_cases(layout)}
    for name in "combined/node1-to-node2/data/dropped", "separate/all-to-broker1/data/refused":
        cases[f"{name}/idle"] = replace(cases[name], name=f"{name}/idle", begins_idle=True)
        cases[f"{name}/replicated"] = replace(cases[name], name=f"{name}/replicated", durability="replicated")
    for name in (
        "combined/all-to-controller/quorum/dropped",
        "combined/controller-and-node1/dropped",
        "combined/node1-and-node2/large-packets",
        "separate/broker1-to-broker2/data/refused",
    ):
        cases[f"{name}/long"] = replace(cases.pop(name), name=f"{name}/long", is_long=True)
    for name in "combined/node1-and-node2/dropped", "separate/broker1-to-broker2/data/refused/long":
        case = replace(cases[name], is_long=False, has_acks_one=True)
        name = name.removesuffix("/long")
        cases[f"{name}/acks-1"] = replace(case, name=f"{name}/acks-1")
        cases[f"{name}/min-isr-1"] = replace(case, name=f"{name}/min-isr-1", min_insync_replicas=1)
        for role in dict.fromkeys((case.links[0].source, case.links[0].target)):
            cases[f"{name}/restart-{role}"] = replace(
                case, name=f"{name}/restart-{role}", restarts_in_fault=role, has_acks_one=False
            )
    cases.update((case.name, case) for case in further_layout_cases())
    return cases
