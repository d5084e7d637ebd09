"""scenario.py CASE DIRECTORY: the steps and requirements of one case. sweep.py runs it in new namespaces."""

import json
import os
import re
import sys
import time
import traceback
from pathlib import Path

from cases import Case, Fault, Link, Port, all_cases
from nodes import PACKET_BYTES_MAX, Cluster, log, wait_for
from workload import Workload

# Below replica.lag.time.max.ms, after which a leader removes a follower from the ISR in any case.
RECOVERY_S = 22
# After the recovery, no activity may stall and no leader may change for this long.
STABLE_S = 10
# Longer than the 30 s after which a degraded broker may return.
STABLE_LONG_S = 40
STALL_S = 5
# A fault may do its damage only when a timeout expires, so the stable period begins after this time.
ONSET_S = 8

REPORTED_LINK = re.compile(r"(\d+) cannot reach \D+\d+ at ([\d.]+:\d+)")
REPORTED_BROKER = re.compile(r"broker (\d+) (?:degraded|offline)")
LOGGED_ALARM = "is degraded|cannot reach another broker"


class Scenario:
    def __init__(self, case: Case, home: Path, gaps_s: dict[str, float]) -> None:
        self.case, self.gaps_s = case, gaps_s
        self.cluster = Cluster(case, home)
        record_bytes = 3 * PACKET_BYTES_MAX if case.fault == Fault.LARGE_PACKETS else 10
        self.workload = Workload(self.cluster.bootstrap, record_bytes, case)

    def run(self) -> None:
        wait_for("a healthy cluster at the start", self.is_healthy)
        if self.case.fault:
            self.run_with_fault(self.case.fault)
        else:
            self.run_without_fault()
        self.workload.stop_and_verify()
        panics = self.cluster.logged("panicked")
        assert not panics, panics[0]

    def run_with_fault(self, fault: Fault) -> None:
        if self.case.begins_idle:
            self.workload.is_writing = False
            wait_for("an idle cluster", lambda: min(self.workload.gaps_s(time.monotonic() - 3).values()) >= 3)
        self.cluster.assign_roles()
        self.cluster.inject(fault, self.case.links)
        if self.case.begins_idle:
            wait_for("`ottla health` to report the fault while idle", self.is_fault_reported, RECOVERY_S)
            self.workload.is_writing = True
        self.require_stable_progress(measured_since=time.monotonic())
        if role := self.case.restarts_in_fault:
            self.cluster.restart(self.cluster.roles[role])
            self.require_stable_progress(measured_since=time.monotonic())
        if fault != Fault.FORGOTTEN:
            wait_for("`ottla health` to report the fault", self.is_fault_reported, STABLE_S)
            self.cluster.repair()
        wait_for("the cluster to recover fully", self.is_healthy if self.case.is_long else self.is_recovering)

    def run_without_fault(self) -> None:
        began = time.monotonic()
        if self.case.restarts_nodes:
            for node in self.cluster.nodes:
                self.cluster.restart(node)
                self.cluster.wait_until_ready()
                wait_for(f"a healthy cluster after the restart of node {node.id}", self.is_healthy)
        self.require_stable_progress(measured_since=began)
        assert self.is_healthy(), "`ottla health` reports a problem although there is no fault"
        alarms = self.cluster.logged(LOGGED_ALARM)
        assert not alarms, f"false alarm: {alarms[0]}"

    def require_stable_progress(self, measured_since: float) -> None:
        """Requires a period without stalls and leader changes that begins within RECOVERY_S."""
        began = time.monotonic()
        stable_since, leaders = began + ONSET_S, None
        while time.monotonic() < stable_since + (STABLE_LONG_S if self.case.is_long else STABLE_S):
            time.sleep(2)
            controller = self.cluster.controller()
            previous, leaders = leaders, (controller and controller.id, self.workload.leader_epochs.copy())
            self.gaps_s.update(self.workload.gaps_s(measured_since))
            recent_gaps_s = self.workload.gaps_s(max(began, time.monotonic() - STALL_S))
            problems = [f"no {activity}" for activity, gap_s in recent_gaps_s.items() if gap_s >= STALL_S]
            if not controller:
                problems.append("no controller")
            if previous and previous != leaders:
                problems.append(f"the controller and the leader epochs changed from {previous} to {leaders}")
            if problems:
                log(", ".join(problems))
                stable_since = max(stable_since, time.monotonic())
            if stable_since > began + RECOVERY_S:
                self.cluster.health()
                raise AssertionError(f"after {stable_since - began:.0f} s: {', '.join(problems[:3])}")

    def is_fault_reported(self) -> bool:
        """Whether `ottla health` names a broken link or one of its ends, and no working link."""
        health, roles = self.cluster.health(), self.cluster.roles
        links = {(int(source), address) for source, address in REPORTED_LINK.findall(health)}
        brokers = {int(number) for number in REPORTED_BROKER.findall(health)}
        broken = {(roles[link.source].id, roles[link.target].address(link.port)) for link in self.case.links}
        ends = {roles[role].id for link in self.case.links for role in (link.source, link.target)}
        is_correct = links <= broken and brokers <= ends
        return is_correct and (bool(links or brokers) or not any(map(self.is_in_use, self.case.links)))

    def is_in_use(self, link: Link) -> bool:
        """Brokers connect to each other and to the controller, which connects to the other voters."""
        source, target = self.cluster.roles[link.source], self.cluster.roles[link.target]
        controller = self.cluster.controller()
        return (
            link.port == Port.DATA or source is controller or (source in self.cluster.brokers and target is controller)
        )

    def is_healthy(self) -> bool:
        health = self.cluster.health()
        is_link_reported = REPORTED_LINK.search(health)
        assert self.case.fault or not is_link_reported, f"false alarm: {health}"
        return health.startswith("healthy:") and not is_link_reported and not REPORTED_BROKER.search(health)

    def is_recovering(self) -> bool:
        """Whether the cluster is healthy, apart from a degraded broker whose recovery time has not passed."""
        health = self.cluster.health()
        is_connected = not REPORTED_LINK.search(health) and all(node.is_ready() for node in self.cluster.nodes)
        return is_connected and (health.startswith("healthy:") or "degraded" in health)


def main(name: str, home: Path) -> None:
    gaps_s: dict[str, float] = {}
    failure = None
    try:
        Scenario(all_cases()[name], home, gaps_s).run()
    except Exception as error:
        traceback.print_exc()
        failure = str(error) or repr(error)
    (home / "result.json").write_text(json.dumps({"failure": failure, "gaps_s": gaps_s}))
    # The clients' destructors would wait for a cluster that may be broken.
    os._exit(0)


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
