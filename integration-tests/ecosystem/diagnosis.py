"""Checks that `ottla` reports no problem while an application is healthy. Hints are allowed."""

import json
import os
import subprocess
from typing import Any

from cluster import Cluster
from trial import WAIT_S


def checked_rows(cluster: Cluster, *arguments: str) -> list[dict[str, Any]]:
    command = [f"{os.environ['OTTLA_BIN']}/ottla", "--bootstrap", cluster.bootstrap, "--output", "json", *arguments]
    variables = {**os.environ, "OTTLA_CONFIG": os.devnull}
    result = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=WAIT_S)
    name = " ".join(["ottla", *arguments])
    assert result.returncode == 0, f"{name} has failed: {result.stdout}{result.stderr}"
    rows = [json.loads(line) for line in result.stdout.splitlines()]
    problems = [row for row in rows if row.get("hint") is False or row.get("is_stuck") or row.get("is_falling_behind")]
    assert not problems, f"{name} reports a problem for a healthy application: {problems}"
    return rows


def expect_no_problems(cluster: Cluster) -> None:
    checked_rows(cluster, "health")
    for kind in "group", "topic":
        for row in checked_rows(cluster, kind, "list"):
            checked_rows(cluster, kind, "why", row[kind])
