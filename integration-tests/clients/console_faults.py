"""console_faults.py BROKERS OTTLA: uses `ottla console` in Chromium while nodes of a cluster are down.

BROKERS are the addresses of three brokers that are also the coordinators. OTTLA is the path of the `ottla` command.

It prints the name of each step. After printing "kill ID" or "start ID", it waits for a line of input.
"""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from urllib.parse import urlsplit

from confluent_kafka import Producer
from playwright.sync_api import Browser, expect

from console_visitor import WAIT_S, Visitor, chromium, text_of, visit

BROKERS, OTTLA = sys.argv[1:]
COMMAND = [OTTLA, "--bootstrap", BROKERS]
ENVIRONMENT = {"OTTLA_CONFIG": "/dev/null"}
PARTITIONS = 3


@contextmanager
def console(listen: str = "127.0.0.1:0") -> Iterator[str]:
    command = [*COMMAND, "console", "--listen", listen]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=ENVIRONMENT) as process:
        try:
            assert process.stdout
            yield process.stdout.readline().strip()
        finally:
            process.kill()


def order(action: str, broker: int) -> None:
    print(action, broker, flush=True)
    input()


def produce(value: str) -> None:
    """Writes one record to each partition."""
    producer = Producer({"bootstrap.servers": BROKERS, "enable.idempotence": False, "log_level": 0})
    for partition in range(PARTITIONS):
        producer.produce("events", value, partition=partition)
    assert producer.flush(WAIT_S) == 0


def a_tab_from_before_a_restart_logs_out(browser: Browser) -> None:
    with console() as first:
        visitor = Visitor(browser, first)
        visitor.open(first)
        visitor.open("topics")
    with console(urlsplit(first).netloc) as second:
        assert visitor.context.request.get(second).ok
        cookies = "; ".join(f"{cookie['name']}={cookie['value']}" for cookie in visitor.context.cookies())
        visitor.submit("Log out")
        expect(visitor.page.locator("h1")).to_have_text("Token required")
        assert visitor.context.request.get(visitor.base, headers={"Cookie": cookies}).status == 401
    visitor.context.close()


def selected_text_pauses_the_overview_visibly(visitor: Visitor) -> None:
    visitor.open(visitor.address)
    visitor.post("topics/new", name="events", partitions=str(PARTITIONS), replicas="1")
    produce("old")
    visitor.main.get_by_text("Healthy", exact=True).select_text()
    order("kill", 3)
    status = visitor.main.locator("[data-refresh-status]")
    expect(status).to_contain_text("Updates are paused")
    status.get_by_role("button", name="Resume").click()
    expect(visitor.main).to_contain_text("broker 3 is offline")
    expect(status).to_be_hidden()


def a_tail_shows_only_new_records_of_a_partition_that_returns(visitor: Visitor) -> None:
    assert "no leader" in visitor.fetch("records/export", 422, topic="events", format="jsonl")
    visitor.open("records/tail", topic="events")
    omissions = visitor.main.locator("#omissions")
    expect(omissions).to_contain_text("no leader")
    order("start", 3)
    produce("new")
    expect(visitor.main.locator(".record-value")).to_have_text(["new"] * PARTITIONS)
    expect(omissions).to_be_hidden()


def pages_say_that_the_quorum_is_lost(visitor: Visitor) -> None:
    visitor.open("")
    for broker in [2, 3]:
        order("kill", broker)
    expect(visitor.main).to_contain_text(re.compile("no controller is available.*is down or cut off"))
    expect(visitor.main.locator(".stat").first).to_have_text("Brokers online1")
    visitor.open("brokers")
    expect(visitor.main.locator("#cluster-state")).to_contain_text("no controller is available")
    expect(visitor.main.locator("tbody .badge.ok")).to_have_text(["online"])
    topics = text_of(visitor.fetch("topics"))
    assert "no controller is available" in topics and "In sync" not in topics, topics


def main() -> None:
    with chromium() as browser:
        print(a_tab_from_before_a_restart_logs_out.__name__, flush=True)
        a_tab_from_before_a_restart_logs_out(browser)
        with console() as address:
            steps = [
                selected_text_pauses_the_overview_visibly,
                a_tail_shows_only_new_records_of_a_partition_that_returns,
                pages_say_that_the_quorum_is_lost,
            ]
            visit(browser, address, steps)
    print("all checks hold")


main()
