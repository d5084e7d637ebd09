"""console.py BROKER OPEN SECURED COMMAND READ_ONLY REGISTRY SECURED_REGISTRY OTTLA: uses consoles in Chromium.

OPEN is the console of BROKER; COMMAND and READ_ONLY are what `ottla console` has printed for it, the latter with
`--registry REGISTRY`. SECURED is the console of a broker with an authorizer, the super user admin, and alice.
OTTLA is the path of the `ottla` command.

It prints the name of each step. A page costs Chromium far more than it costs the console, so what only prepares a step,
or depends on neither scripts nor styles, goes over plain HTTP with the visitor's cookies.
"""

from __future__ import annotations

import csv
import json
import re
import shlex
import subprocess
import sys
import threading
import time
from base64 import b64decode, b64encode
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urljoin, urlsplit

from confluent_kafka import Consumer, Producer, TopicPartition
from playwright.sync_api import Locator, Page, expect

from console_visitor import REBOUND, WAIT_S, Visitor, chromium, text_of, visit, visiting

BROKER, OPEN, SECURED, COMMAND, READ_ONLY, REGISTRY, SECURED_REGISTRY, OTTLA = sys.argv[1:]
# Leaves an attribute and a template, and shows by the class `injected` if it became elements.
SCRIPT = """"'></template><script class=injected>alert(1)</script><img class=injected src=x onerror=alert(2)>"""


def produce(topic: str, key: str, value: bytes, header: str = "source") -> None:
    producer = Producer({"bootstrap.servers": BROKER})
    producer.produce(topic, key=key, value=value, headers=[(header, header)])
    assert producer.flush(WAIT_S) == 0


def register(registry: str, subject: str, schema: str, kind: str = "AVRO") -> int:
    headers = {"Content-Type": "application/json"}
    if registry == SECURED_REGISTRY:
        headers["Authorization"] = "Basic " + b64encode(b"admin:admin-secret").decode()
    with closing(HTTPConnection(urlsplit(registry).netloc, timeout=WAIT_S)) as link:
        body = json.dumps({"schema": schema, "schemaType": kind})
        link.request("POST", f"/subjects/{subject}/versions", body, headers)
        answer = json.load(link.getresponse())
    assert "id" in answer, answer
    return int(answer["id"])


@contextmanager
def consumer_of(group: str) -> Iterator[Consumer]:
    consumer = Consumer({"bootstrap.servers": BROKER, "group.id": group, "enable.auto.commit": False})
    try:
        yield consumer
    finally:
        consumer.close()


def commit(group: str, offset: int) -> None:
    with consumer_of(group) as consumer:
        consumer.commit(offsets=[TopicPartition("orders", 0, offset)], asynchronous=False)


def committed(group: str, topic: str = "orders", partition: int = 0) -> int:
    with consumer_of(group) as consumer:
        return consumer.committed([TopicPartition(topic, partition)], WAIT_S)[0].offset


def offsets_of(topic: str, partition: int) -> tuple[int, int]:
    with consumer_of("nobody") as consumer:
        return consumer.get_watermark_offsets(TopicPartition(topic, partition), WAIT_S)


def records_are_sent_tailed_and_found(visitor: Visitor) -> None:
    visitor.open("topics")
    visitor.follow("Create topic")
    visitor.submit("Create topic", name="orders", partitions="1")
    expect(visitor.page.locator("h1")).to_have_text("orders")
    visitor.send("orders", key="anna", value='{"fruit":"apples","count":2}')
    expect(visitor.main.locator(".json-key").first).to_contain_text("fruit")

    visitor.open("records", topic="orders")
    visitor.follow("Live tail")
    produce("orders", "bob", b"a pear")
    expect(visitor.main.locator("[data-tail]")).to_contain_text("a pear")
    produce("orders", "carl", b"\xca\xfe\x00\xff")
    expect(visitor.main.locator("[data-tail]")).to_contain_text("ca fe 00 ff")
    expect(visitor.main.get_by_text("a pear")).to_have_count(1)

    visitor.open("records", topic="orders")
    rows = visitor.main.locator(".record-list tbody tr")
    expect(rows).to_have_count(3)
    for search, key in [("apples", "anna"), ("bob", "bob")]:
        visitor.submit("Show", filter=search)
        expect(rows).to_have_text([re.compile(key)])


def a_tail_leads_to_its_records(visitor: Visitor) -> None:
    visitor.open("records/tail", topic="orders")
    produce("orders", "dora", b"a plum")
    visitor.main.locator("[data-tail] tr").filter(has_text="a plum").get_by_role("link").first.click()
    expect(visitor.main.locator("[data-tail]")).to_have_count(0)
    expect(visitor.main).to_contain_text("a plum")
    visitor.send("orders", value="a fig")
    expect(visitor.main).to_contain_text("a fig")


def scripts_stay_text(visitor: Visitor) -> None:
    def expect_text(times: int) -> None:
        expect(visitor.main).to_contain_text(re.compile(".*".join([re.escape(SCRIPT[:30])] * times), re.DOTALL))
        expect(visitor.page.locator(".injected")).to_have_count(0)

    visitor.open("records/tail", topic="orders")
    produce("orders", SCRIPT, SCRIPT.encode(), header=SCRIPT)
    expect_text(2)
    visitor.open("records", topic="orders", search=SCRIPT)
    expect_text(2)
    visitor.open("record", topic="orders", partition="0", offset="3")
    expect_text(4)

    commit(SCRIPT, 1)
    visitor.open("groups")
    expect_text(1)
    visitor.follow(SCRIPT)
    expect_text(1)
    visitor.follow("Reset offsets")
    visitor.submit("Preview", to="latest")
    expect_text(1)
    visitor.submit("Reset offsets")
    expect_text(1)


def a_finding_is_mended_by_a_reset(visitor: Visitor) -> None:
    commit("billing", 1000)
    visitor.open("group", name="billing")
    expect(visitor.main.locator("[data-cause=offset-out-of-range]")).to_be_visible()
    visitor.follow("Reset offsets")
    assert "takes no value" in visitor.fetch("group/reset", name="billing", to="earliest", value="2025-01-31")
    visitor.submit("Preview", value="2025-01-31 12:00")
    expect(visitor.main.locator("[name=to]")).to_have_value("time")
    expect(visitor.main.locator("#plan time")).to_have_attribute("datetime", re.compile("^2025-01-31"))
    confirm = visitor.main.get_by_role("button", name="Reset offsets")
    expect(confirm).to_be_visible()
    visitor.main.locator("[name=value]").fill("2025-02-01")
    expect(confirm).to_have_count(0)
    visitor.submit("Preview", to="offset", value="2")
    expect(visitor.main.get_by_role("row").filter(has_text="orders")).to_contain_text(re.compile(r"1,?000"))
    assert committed("billing") == 1000
    visitor.submit("Reset offsets")
    assert committed("billing") == 2
    expect(visitor.main).to_contain_text("No findings")


def a_refused_producer_is_shown(visitor: Visitor) -> None:
    visitor.create_topic("scans")
    producer = Producer({"bootstrap.servers": BROKER, "client.id": SCRIPT, "message.max.bytes": 4 << 20})
    producer.produce("scans", b"x" * (2 << 20))
    assert producer.flush(WAIT_S) == 0
    refused = visitor.main.locator("[data-error=MESSAGE_TOO_LARGE]")
    visitor.open("errors", q="scans")
    expect(refused).to_contain_text(SCRIPT)
    visitor.follow("scans")
    expect(visitor.main.locator("[data-cause=producer-refused]")).to_be_visible()
    expect(refused).to_contain_text(SCRIPT)
    expect(visitor.page.locator(".injected")).to_have_count(0)
    visitor.open("topic/why", name="scnas")
    expect(visitor.main.locator("[data-cause=topic-missing]")).to_contain_text("Did you mean scans?")


def charts_are_filled_at_once(visitor: Visitor) -> None:
    """Without the browser there is no refresh, and so no second sample."""
    for path, query, charts in [
        ("", {}, ["Records per second", "Bytes per second"]),
        ("topic", {"name": "orders"}, ["Records per second", "Bytes per second"]),
        ("group", {"name": "billing"}, ["Progress in records per second"]),
    ]:
        page = visitor.fetch(path, 200, **query)
        assert "History since" in page, page
        for chart in charts:
            first_line = re.findall(f'aria-label="{chart}".*?<polyline points="(.*?)"', page)[0]
            assert any(not point.endswith(",100.00") for point in first_line.split()), (path, chart, first_line)


def clients_are_listed_with_their_charts_and_errors(visitor: Visitor) -> None:
    visitor.create_topic("meters")
    for client, records, producers in [("meter-bulk", 40, 1), ("meter-single", 1, 3)]:
        for _ in range(producers):
            producer = Producer({"bootstrap.servers": BROKER, "client.id": client, "enable.idempotence": True})
            for _ in range(records):
                producer.produce("meters", b"1")
            assert producer.flush(WAIT_S) == 0
    rows = visitor.main.locator("tbody tr")
    visitor.open("clients", q="meter-", window="1h")
    expect(rows).to_contain_text(["meter-bulk", "meter-single"])
    visitor.follow("Producer ids")
    expect(rows).to_contain_text(["meter-single", "meter-bulk"])
    expect(rows.first.locator("td").nth(5)).to_have_text("1")
    expect(rows.first.locator("td").nth(7)).to_have_text("3")
    visitor.follow("meter-single")
    expect(visitor.main.get_by_role("img", name="Records per second")).to_be_visible()

    visitor.open("clients", q="injected", window="1h")
    visitor.follow(SCRIPT)
    expect(visitor.page.locator(".injected")).to_have_count(0)
    visitor.follow("Show errors")
    expect(visitor.main.locator("[data-error=MESSAGE_TOO_LARGE]")).to_be_visible()


def names_cannot_reverse_a_page(visitor: Visitor) -> None:
    name, spelled = "evil\u202egnp.\u05d0", "evil\\u{202e}gnp.\u05d0"
    visitor.create_topic("mirrors")
    producer = Producer({"bootstrap.servers": BROKER, "client.id": name})
    producer.produce("mirrors", key=name, value=name, headers=[(name, name)])
    assert producer.flush(WAIT_S) == 0
    for path in ["clients?window=1h&q=evil", "topic/why?name=mirrors", "records?topic=mirrors"]:
        page = visitor.fetch(path)
        assert spelled in text_of(page) and "\u202e" not in page, page
    visitor.open("record", topic="mirrors", partition="0", offset="0")
    assert "\u202e" not in visitor.page.content()
    assert json.loads(visitor.main.locator("#line").inner_text())["key"] == name
    visitor.follow("Edit a copy")
    visitor.submit("Send record")
    lines = visitor.fetch("records/export", topic="mirrors", format="jsonl").splitlines()
    assert [(record["key"], record["value"]) for record in map(json.loads, lines)] == [(name, name)] * 2

    commit(name, 1)
    visitor.open("groups")
    visitor.follow(spelled)
    assert "\u202e" not in visitor.page.title() + visitor.main.inner_text()
    visitor.submit("Delete group")
    expect(visitor.main.get_by_role("status")).to_contain_text([f"Deleted the group {spelled}."])


def transactions_are_paged_with_the_open_one_first(visitor: Visitor) -> None:
    producers = [Producer({"bootstrap.servers": BROKER, "transactional.id": f"sink-{one:02}"}) for one in range(52)]
    with ThreadPoolExecutor(len(producers)) as pool:
        list(pool.map(lambda producer: producer.init_transactions(WAIT_S), producers))
    producer = producers[-1]
    visitor.create_topic("payments")
    producer.begin_transaction()
    producer.produce("payments", b"open")
    assert producer.flush(WAIT_S) == 0
    rows = visitor.main.locator("tbody tr")
    visitor.open("transactions")
    expect(rows).to_have_count(50)
    expect(rows.first).to_contain_text(re.compile("sink-51.*Ongoing.*payments-0"))
    visitor.follow("Next")
    expect(rows).to_contain_text(["sink-49", "sink-50"])
    visitor.follow("Transactional id")
    expect(rows.first).to_contain_text("sink-00")
    # This one is on the second page.
    visitor.main.get_by_role("searchbox").press_sequentially("sink-50 empty")
    expect(rows).to_have_text([re.compile("sink-50")])
    producer.abort_transaction(WAIT_S)


def exported(visitor: Visitor, link: str) -> tuple[str, list[str]]:
    """The name and the lines of the file."""
    with visitor.page.expect_download() as download:
        visitor.main.get_by_role("link", name=link).click()
    return download.value.suggested_filename, download.value.path().read_text("utf-8-sig").splitlines()


def records_are_shown_copied_and_exported(visitor: Visitor) -> None:
    visitor.create_topic("ledger", "retention.ms=-1")
    producer = Producer({"bootstrap.servers": BROKER})
    # 12:00 UTC on January 31 and on July 1, 2025.
    winter, summer = 1_738_324_800_000, 1_751_371_200_000
    producer.produce("ledger", key=(4660).to_bytes(8, "big"), value=rb'{"at":"caf\u00e9"}', timestamp=winter)
    headers: list[tuple[str, str | bytes | None]] = [("trace", b"\xff\r\n"), ("trace", None), ("by", "zoe")]
    producer.produce("ledger", key=b"", value=b"=1+1\r\n", headers=headers, timestamp=summer)
    assert producer.flush(WAIT_S) == 0

    rows = visitor.main.locator(".record-list tbody tr")
    visitor.open("records", topic="ledger", key_as="integer")
    expect(rows).to_contain_text(["2025-07-01 14:00:00.000", "2025-01-31 13:00:00.000"])
    for search, shown in [("CAFÉ", "4660"), ("'by=zoe'", "=1+1")]:
        visitor.submit("Show", filter=search)
        expect(rows).to_have_text([re.compile(re.escape(shown))])
    for moment, count in [("2025-01-31 13:00", 2), ("2025-01-31 13:01", 1), ("2025-07-01 14:00", 1)]:
        visitor.submit("Show", **{"from": "time", "at": moment, "filter": ""})
        expect(rows).to_have_count(count)
        expect(visitor.main.locator("[name=at]")).to_have_value(moment)
    for moment, count in [("2025-07-01 14:00:00.000 UTC+02:00", 1), ("2025-01-31 12:00:00.001 UTC", 1)]:
        visitor.submit("Show", at=moment)
        expect(rows).to_have_count(count)

    visitor.open("record", topic="ledger", partition="0", offset="0", value_as="hex")
    visitor.page.evaluate("() => { navigator.clipboard.writeText = async text => { window.copied = text } }")
    visitor.main.get_by_role("button", name="Copy value").click()
    assert visitor.page.evaluate("window.copied") == rb'{"at":"caf\u00e9"}'.hex(" ")

    visitor.open("record", topic="ledger", partition="0", offset="1")
    visitor.submit("Send again")
    visitor.follow("Edit a copy")
    visitor.submit("Send record")
    visitor.open("records", topic="ledger")
    name, lines = exported(visitor, "Export JSON lines")
    contents = [[json.loads(line)[part] for part in ["key", "value", "headers"]] for line in lines]
    assert name == "ledger-records.jsonl" and contents[1][:2] == ["", "=1+1\r\n"], (name, lines)
    assert len(contents[1][2]) == 3 and contents[1:] == [contents[1]] * 3, lines
    assert "\"'=1+1" in exported(visitor, "Export CSV")[1][2]

    viewport = visitor.page.viewport_size
    visitor.page.set_viewport_size({"width": 360, "height": 800})
    for cell in [".record-key", ".record-value"]:
        rows.first.locator(cell).evaluate("cell => scrollBy(0, cell.getBoundingClientRect().top - 100)")
        expect(rows.first.locator(cell)).to_be_in_viewport(ratio=0.99)
    assert viewport
    visitor.page.set_viewport_size(viewport)


def an_export_is_whole_or_fails(visitor: Visitor) -> None:
    visitor.create_topic("clicks")
    producer = Producer({"bootstrap.servers": BROKER, "enable.idempotence": True})
    # Escapes make these values six times as large, so that the file exceeds one response.
    values = [str(number) for number in range(10_001)] + [f"{number}{chr(1) * 100_000}" for number in range(31)]
    values.append("x" * 40_000 + "=1")
    for value in values:
        producer.produce("clicks", value)
    assert producer.flush(WAIT_S) == 0
    visitor.open("records?topic=clicks&from=start")
    name, lines = exported(visitor, "Export JSON lines")
    assert name == "clicks-records.jsonl" and [json.loads(line)["value"] for line in lines] == values, name
    expect(visitor.main).to_contain_text("Exported 10,033 records.")
    assert "without JavaScript" in visitor.fetch("records/export", 422, topic="clicks", format="jsonl")
    last = {"from": "offset", "at": str(len(values) - 1)}
    assert "a cell was truncated" in visitor.fetch("records/export", 422, topic="clicks", format="csv", **last)


def a_double_click_sends_one_record(visitor: Visitor) -> None:
    visitor.create_topic("votes")
    visitor.open("records/send", topic="votes")
    visitor.main.locator("[name=value]").fill("yes")
    form = visitor.main.locator("form[method=post]")
    fields = form.evaluate("form => Object.fromEntries(new FormData(form))")
    clicks = """form => {
        const prevented = [];
        addEventListener("submit", event => prevented.push(event.defaultPrevented));
        for (const _ of [1, 2]) form.querySelector("button.primary").click();
        return prevented;
    }"""
    with visitor.page.expect_navigation():
        assert form.evaluate(clicks) == [False, True]
    expect(visitor.main).to_contain_text("Sent the record")
    # This is what a browser without JavaScript does.
    assert "applied once" in visitor.post("records/send", 200, **fields)
    assert offsets_of("votes", 0) == (0, 1)


def blocked_and_stopped_groups_are_named(visitor: Visitor) -> None:
    for topic in ["bookings", "receipts"]:
        visitor.create_topic(topic)
        produce(topic, "anna", b"first")
    with consumer_of("printer") as consumer:
        consumer.commit(offsets=[TopicPartition("receipts", 0, 1)], asynchronous=False)
    assert "Stopped" not in visitor.fetch("groups", q="printer")
    produce("receipts", "bob", b"second")
    producer = Producer({"bootstrap.servers": BROKER, "transactional.id": "booker", "transaction.timeout.ms": 900_000})
    producer.init_transactions(WAIT_S)
    producer.begin_transaction()
    producer.produce("bookings", b"open")
    assert producer.flush(WAIT_S) == 0
    with consumer_of("planner") as consumer:
        consumer.commit(offsets=[TopicPartition("bookings", 0, 1)], asynchronous=False)
        consumer.subscribe(["bookings"])
        deadline = time.monotonic() + WAIT_S
        while not consumer.assignment():
            assert consumer.poll(0.05) is None and time.monotonic() < deadline
        visitor.open("")
        expect(visitor.main).to_contain_text("planner: blocked by an open transaction in bookings-0")
        expect(visitor.main).to_contain_text("printer: stopped with 1 unread record")
        visitor.open("groups")
        for group, badges in [("planner", ["Blocked", "Stable"]), ("printer", ["Stopped", "Empty"])]:
            row = visitor.main.get_by_role("row").filter(has_text=group)
            expect(row.locator(".badge:not(.ok)")).to_have_text(badges)
    producer.abort_transaction(WAIT_S)


def a_list_says_that_it_skips_late_records(visitor: Visitor) -> None:
    visitor.create_topic("readings", "retention.ms=-1")
    producer = Producer({"bootstrap.servers": BROKER, "queue.buffering.max.messages": 200_000})
    # 0 stands for the current time.
    for value, timestamp, count in [("punctual", 10**12, 1), ("", 0, 100_001), ("belated", 10**12, 1)]:
        for _ in range(count):
            producer.produce("readings", value, timestamp=timestamp)
    assert producer.flush(WAIT_S) == 0
    page = visitor.fetch("records", topic="readings", until="2002-01-01")
    assert "punctual" in page and "arrived late may be missing" in page and "belated" not in page, page
    page = visitor.fetch("records", topic="readings", until="2002-01-01", late="on")
    assert "belated" in page and "Incomplete" not in page, page


def a_compressed_record_is_sent_again(visitor: Visitor) -> None:
    visitor.create_topic("blanks")
    producer = Producer({"bootstrap.servers": BROKER, "compression.type": "gzip", "message.max.bytes": 4 << 20})
    producer.produce("blanks", bytes(1_500_000))
    assert producer.flush(WAIT_S) == 0
    visitor.post("record/send", topic="blanks", partition="0", offset="0", to="blanks")
    assert offsets_of("blanks", 0) == (0, 2)


def records_of_transactions_are_marked(visitor: Visitor) -> None:
    def write(producer: Producer, value: str) -> None:
        """The markers of the producer's last transaction are in the log before this record is."""
        producer.begin_transaction()
        producer.produce("transfers", value)
        assert producer.flush(WAIT_S) == 0

    visitor.create_topic("transfers")
    settings: dict[str, str | int] = {"bootstrap.servers": BROKER, "transaction.timeout.ms": 900_000}
    one, other = (Producer({**settings, "transactional.id": name}) for name in ["one", "other"])
    one.init_transactions(WAIT_S)
    other.init_transactions(WAIT_S)
    write(one, "first")
    one.abort_transaction(WAIT_S)
    write(one, "second")
    one.commit_transaction(WAIT_S)
    write(one, "third")
    write(other, "fourth")
    other.abort_transaction(WAIT_S)
    write(other, "fifth")
    visitor.open("records", topic="transfers")
    expect(visitor.main.locator(".record-value")).to_have_text(["second"])
    assert [json.loads(line)["value"] for line in exported(visitor, "Export JSON lines")[1]] == ["second"]
    aborted = {"topic": "transfers", "partition": "0", "offset": "0"}
    assert "first" not in visitor.fetch("record", 200, **aborted)
    assert "not committed" in visitor.post("record/send", 404, to="transfers", **aborted)
    visitor.follow("Include uncommitted records")
    marked = ["Open transaction fifth", "Held back fourth", "Open transaction third", "second", "Aborted first"]
    expect(visitor.main.locator(".record-value")).to_have_text(marked)
    assert "The transaction was aborted" in visitor.fetch("record", 200, uncommitted="on", **aborted)
    # A group at offset 1, which is a marker, is stuck at the record after it.
    with consumer_of("teller") as consumer:
        consumer.commit(offsets=[TopicPartition("transfers", 0, 1)], asynchronous=False)
    assert "Offset 2 of partition 0" in visitor.fetch("record/next", topic="transfers", partition="0", offset="1")
    visitor.open("group/skip", name="teller", topic="transfers", partition="0", offset="1")
    visitor.submit("Reset offsets")
    assert committed("teller", "transfers") == 3
    one.abort_transaction(WAIT_S)
    other.abort_transaction(WAIT_S)


def a_topic_is_changed_only_after_asking(visitor: Visitor) -> None:
    main = visitor.main
    visitor.open("topics/new")
    visitor.submit("Create topic", name="stock", partitions="1", settings="cleanup.policy=compact\nretention.ms=2d")
    visitor.post("records/send", topic="stock", key="figs", value="3")
    visitor.follow("Purge…")
    expect(main).to_contain_text("compacted and cannot be purged")
    visitor.follow("Show the settings")
    expect(main.get_by_role("row").filter(has_text=re.compile(r"^retention\.ms"))).to_contain_text("172800000")
    visitor.submit("Set", value="compact,erase")
    expect(main.get_by_role("alert")).to_contain_text("erase")
    expect(main.locator("[name=value]")).to_have_value("compact,erase")
    visitor.submit("Set", value="compact,delete")
    visitor.submit("Apply the change")

    visitor.follow("Partitions")
    visitor.submit("Add partitions…", count="2")
    expect(main).to_contain_text("cannot be undone")
    visitor.submit("Add partitions")
    expect(main.locator("tbody tr")).to_have_count(2)
    visitor.send("stock", key="plums", value="4", partition="1")

    with consumer_of("audit") as consumer:
        consumer.commit(offsets=[TopicPartition("stock", index, 0) for index in (0, 1)], asynchronous=False)
    visitor.follow("stock")
    visitor.follow("Consumers")
    expect(main.locator("tbody tr")).to_have_text([re.compile("^audit.*2 of 2")])
    visitor.follow("Reset offsets")
    visitor.submit("Preview", partition="0", to="latest")
    expect(main.locator("tbody tr")).to_have_text([re.compile("skips 1")])
    visitor.submit("Reset offsets")
    assert [committed("audit", "stock", index) for index in (0, 1)] == [1, 0]

    visitor.open("topic/purge", name="stock")
    visitor.submit("Purge records", confirm="stok")
    expect(main.get_by_role("alert")).to_contain_text("Nothing was deleted")
    visitor.submit("Purge records", confirm="stock", partition="1")
    assert [offsets_of("stock", index) for index in (0, 1)] == [(0, 1), (1, 1)]
    visitor.follow("Purge…")
    visitor.submit("Purge records", confirm="stock")
    assert offsets_of("stock", 0) == (1, 1)


def a_setting_that_deletes_records_needs_confirmation(visitor: Visitor) -> None:
    visitor.create_topic("archive", "retention.ms=-1")
    producer = Producer({"bootstrap.servers": BROKER})
    # 0 stands for the current time.
    for timestamp in [1_000_000_000_000, 1_000_000_000_001, 0]:
        producer.produce("archive", b"a letter", timestamp=timestamp)
    assert producer.flush(WAIT_S) == 0
    assert "up to 2 of 3 records" in visitor.post("topic/settings", name="archive", key="retention.ms", reset="on")
    assert "affects 0 of 3" in visitor.post("topic/settings", name="archive", key="retention.bytes", value="1GiB")
    assert "about 3 of 3" in visitor.post("topic/settings", name="archive", key="retention.bytes", value="1")

    setting = visitor.main.get_by_role("row").filter(has_text=re.compile(r"^retention\.ms"))
    visitor.open("topic/settings", name="archive", key="retention.ms")
    visitor.main.locator("[name=value]").fill("7")
    visitor.page.keyboard.press("Enter")
    expect(visitor.main.get_by_role("alert")).to_contain_text(re.compile(r"\(7 ms\).*up to 3 of 3 records"))
    visitor.page.keyboard.press("Enter")
    visitor.follow("Cancel")
    expect(setting).to_contain_text("no limit")
    visitor.follow("Change retention.ms")
    visitor.submit("Set", value="7")
    visitor.submit("Apply the change")
    expect(setting).to_contain_text("7 ms")
    assert "Set retention.ms to 1 day" in visitor.post("topic/settings", name="archive", key="retention.ms", value="1d")


def records_are_filtered_and_expanded(visitor: Visitor) -> None:
    visitor.post("topics/new", name="people", partitions="3")
    producer = Producer({"bootstrap.servers": BROKER})
    for n in range(40):
        value = json.dumps({"n": n, "address": {"city": ["Oslo", "Oslofjord"][n % 2]}, "note": SCRIPT}, indent=n % 3)
        producer.produce("people", value, f"k{n % 20}", headers=[("tenant", f"t{n % 4}")])
    assert producer.flush(WAIT_S) == 0
    assert "2 matches after searching 40 records" in visitor.fetch("records", topic="people", key="k1")
    assert "20 matches" in visitor.fetch("records", topic="people", search='{"city":"Oslo"}')
    visitor.create_topic("gauges")
    producer.produce("gauges", b"", bytes.fromhex("3fc00000"))
    assert producer.flush(WAIT_S) == 0
    assert "1 match after" in visitor.fetch("records", topic="gauges", key="1.5", key_as="float")
    assert "expected PATH=VALUE" in visitor.fetch("records", topic="people", where="Oslo")

    keys, details = visitor.main.locator(".record-key"), visitor.main.locator(".record-details")
    # The filters of a saved link stay in effect beside the filter box until they are removed.
    visitor.open("records", topic="people", header="tenant!=t0", where="address.city=Oslo", search="tenant=t")
    expect(keys).to_have_count(10)
    expect(visitor.main.get_by_role("searchbox")).to_have_value("'tenant=t'")
    visitor.submit("Show", filter="n < 6")
    expect(keys).to_have_text(["k2"])
    visitor.follow("Remove the filter tenant!=t0")
    expect(keys).to_have_count(3)
    visitor.submit("Show", filter="n < 6 and (headers.tenant = 't2' or key in ('k1', 'k3'))")
    expect(keys).to_have_text(["k2"])
    link = visitor.page.url
    assert "1 match after" in visitor.fetch(link)
    assert len(exported(visitor, "Export JSON lines")[1]) == 1
    visitor.main.locator(".record-value a").click()
    expect(details).to_contain_text(re.compile('"city": "Oslo".*tenant.*t2', re.DOTALL))
    expect(visitor.page.locator(".injected")).to_have_count(0)
    visitor.main.get_by_role("button", name="Record details").press("Enter")
    expect(details).to_have_count(0)
    assert visitor.page.url == link

    visitor.open("records/tail", topic="people", key="wanted")
    for key in ["other", "wanted"]:
        produce("people", key, b"new")
    expect(keys).to_have_text(["wanted"])
    keys.click()
    assert exported(visitor, "Download value")[1] == ["new"]

    written, read = re.findall('<polyline points="(.*?)"', visitor.fetch("topic", name="people"))[:2]
    is_flat = [all(point.endswith(",100.00") for point in line.split()) for line in (written, read)]
    assert is_flat == [False, True], "the console's reads are not traffic"


def a_filter_explains_why_it_finds_nothing(visitor: Visitor) -> None:
    def page(condition: str) -> str:
        return text_of(visitor.fetch("records", topic="people", filter=condition))

    visitor.open("records", topic="people", filter="n > 1 adn n < 5")
    expect(visitor.main.get_by_role("alert")).to_contain_text("position 7")
    expect(visitor.main.locator("mark")).to_have_text("adn")
    expect(visitor.main.locator(".record-list, .empty")).to_have_count(0)
    assert "position 7" in visitor.fetch("records/export", 400, topic="people", format="csv", filter="n > 1 adn n")
    visitor.submit("Show", filter=SCRIPT)
    expect(visitor.page.locator(".injected")).to_have_count(0)
    visitor.follow("search for it as text")
    expect(visitor.main).to_contain_text(re.compile("Text search for.*40 matches"))
    expect(visitor.page.locator(".injected")).to_have_count(0)
    assert re.search(r"Incomplete.*address\.city.*may still exist", page("adress.city = 'Oslo'"))
    assert re.search("Incomplete.*40 .*compared", page("address.city > 5"))
    assert "Text search for city:Oslo" in page("city:Oslo")

    visitor.open("records/tail", topic="people", filter="adress = 'Oslo'")
    produce("people", "k1", b'{"address": "Oslo"}')
    expect(visitor.main.locator("[data-tail-notes]")).to_contain_text("address")


def invoice_change(number: int, status: str) -> bytes:
    """An update as Debezium writes it with Connect's JSON converter. The total is `number` + 0.50."""
    types = "org.apache.kafka.connect.data"
    fields = [
        {"field": "total", "type": "bytes", "name": f"{types}.Decimal", "parameters": {"scale": "2"}},
        {"field": "due", "type": "int32", "name": "io.debezium.time.Date"},
        {"field": "status", "type": "string"},
        {"field": SCRIPT, "type": "string"},
    ]
    envelope = [
        *({"field": name, "type": "struct", "fields": fields} for name in ["before", "after"]),
        {"field": "source", "type": "struct", "fields": []},
        {"field": "op", "type": "string"},
    ]
    row = {"total": b64encode((number * 100 + 50).to_bytes(3, "big")).decode(), "due": 20119, SCRIPT: "=1+1"}
    payload = {"before": {**row, "status": "NEW"}, "after": {**row, "status": status}, "source": {}, "op": "u"}
    return json.dumps({"schema": {"type": "struct", "fields": envelope}, "payload": payload}).encode()


def columns_apply_to_pages_exports_and_the_tail(visitor: Visitor) -> None:
    main = visitor.main
    visitor.create_topic("invoices", "retention.ms=-1")
    producer = Producer({"bootstrap.servers": BROKER, "enable.idempotence": True})
    # One record per minute from 13:00 in Berlin.
    start_ms = 1_738_324_800_000
    for n in range(70):
        producer.produce("invoices", invoice_change(n, "PAID"), timestamp=start_ms + n * 60_000)
    assert producer.flush(WAIT_S) == 0
    assert "1 match after" in visitor.fetch("records", topic="invoices", filter="69.50")
    assert re.search(r"Incomplete.*\w\.status", visitor.fetch("records", topic="invoices", filter="status = 'PAID'"))
    rows = main.locator(".record-list tbody tr")
    cells = rows.first.locator(".record-field")
    visitor.open("records", topic="invoices")
    expect(rows.first).to_contain_text("update status: NEW → PAID total: 69.50 due: 2025-01-31")

    main.locator("summary", has_text="Columns").click()
    for name in ["after.total", "after.due"]:
        main.get_by_role("checkbox", name=name).check()
    visitor.submit("Apply columns", filter="after.total > 8", until="2025-01-31 14:00")
    expect(cells).to_have_text(["59.50", "2025-01-31"])
    expect(main.locator(".notice")).to_have_count(0)
    cells.first.click()
    with visitor.page.expect_navigation():
        main.get_by_role("link", name=re.compile("Add the column after.*injected")).click()
    expect(cells).to_have_text(["59.50", "2025-01-31", "=1+1"])
    expect(visitor.page.locator(".injected")).to_have_count(0)

    table = list(csv.reader(exported(visitor, "Export CSV")[1]))
    assert table[0][5:7] == ["after.total", "after.due"], table[0]
    assert [row[5:8] for row in table[1:]] == [[f"{n}.50", "2025-01-31", "'=1+1"] for n in range(8, 60)], table
    name, lines = exported(visitor, "Export JSON lines")
    assert (name, len(lines), json.loads(lines[0])["after.total"]) == ("invoices-records.jsonl", 52, 8.5), lines
    visitor.follow("Continue search")
    expect(rows).to_contain_text(["9.50", "8.50"])
    expect(rows).to_have_count(2)
    assert re.findall(r">(\d\.50)</bdi></span></td>", visitor.fetch(f"{visitor.page.url}&sort=field.after.total")) == [
        "8.50",
        "9.50",
    ]

    visitor.follow("Live tail")
    expect(main).to_contain_text("The end time has passed")
    # The first record is after the end time, and the second does not match. The third is late, and matches.
    for n, minutes in [(100, 90), (1, 30), (101, 30)]:
        producer.produce("invoices", invoice_change(n, "SENT"), timestamp=start_ms + minutes * 60_000)
    assert producer.flush(WAIT_S) == 0
    expect(main.locator(".record-field")).to_have_text(["101.50", "2025-01-31", "=1+1"])

    visitor.follow("Records")
    expect(cells.first).to_have_text("101.50")
    name, lines = exported(visitor, "Export JSON lines")
    assert (name, len(lines)) == ("invoices-records.jsonl", 53), (name, lines)


def a_share_group_shows_its_dead_letters(visitor: Visitor) -> None:
    def ottla(*words: str) -> None:
        command = [OTTLA, "--bootstrap", BROKER, *words]
        subprocess.run(command, check=True, timeout=WAIT_S, stdout=sys.stderr, env={"OTTLA_CONFIG": "/dev/null"})

    group = "<b class=injected>Anna's $workers"
    for topic in ["jobs", "dlq.jobs"]:
        visitor.create_topic(topic)
    produce("jobs", "job", b"resize")
    ottla("config", "set", "group", group, "share.auto.offset.reset=earliest")
    ottla("consume", "jobs", "--share", group, "--count", "1")
    assert "is created with the first dead letter" in visitor.fetch("group", name=group)
    ottla("config", "set", "group", group, "errors.deadletterqueue.topic.name=dlq.jobs")
    producer = Producer({"bootstrap.servers": BROKER})
    for owner in [group, "others"]:
        headers = {"topic": "jobs", "partition": "0", "offset": "0", "group": owner, "message": SCRIPT}
        producer.produce("dlq.jobs", b"resize", headers=[(f"__dlq.errors.{name}", it) for name, it in headers.items()])
    assert producer.flush(WAIT_S) == 0

    visitor.open("group", name=group)
    card = visitor.main.locator(".card", has_text="Dead letters")
    expect(card.locator("tbody tr")).to_have_text([re.compile("jobs-0, offset 0.*" + re.escape(SCRIPT))])
    expect(visitor.page.locator(".injected")).to_have_count(0)
    ottla(*shlex.split(card.locator("pre").inner_text())[1:], "--yes")
    assert len(visitor.fetch("records/export", topic="jobs", format="jsonl").splitlines()) == 2
    visitor.follow("Show all in dlq.jobs")
    expect(visitor.main).to_contain_text("1 match after searching 2 records")


def charts_show_values_and_have_a_range(visitor: Visitor) -> None:
    visitor.open("topic", name="orders")
    visitor.follow("5 min")
    expect(visitor.main.get_by_role("link", name="5 min", exact=True)).to_have_attribute("aria-current", "true")
    visitor.main.get_by_role("img", name="Bytes per second").hover()
    expect(visitor.page.get_by_role("tooltip")).to_have_text(re.compile(r"\d\d:\d\d:\d\dWritten\d.*BRead\d.*B"))
    visitor.page.locator("h1").hover()
    expect(visitor.page.get_by_role("tooltip")).to_have_count(0)


def a_schema_is_checked_and_registered(visitor: Visitor) -> None:
    visitor.open("schemas")
    visitor.follow("Register schema")
    visitor.submit("Register schema", subject="crates-value", schema=parcels())
    visitor.follow("New version")
    visitor.submit("Check compatibility", schema=parcels({"name": "grams", "type": "int"}))
    expect(visitor.main.get_by_role("status")).to_contain_text(re.compile("not compatible.*grams"))
    visitor.submit("Check compatibility", schema="{")
    expect(visitor.main.get_by_role("alert")).to_be_visible()
    expect(visitor.main.locator("[name=schema]")).to_have_value("{")
    visitor.submit("Check compatibility", schema=parcels({"name": "grams", "type": "int", "default": 0}))
    expect(visitor.main.get_by_role("status")).to_contain_text("is compatible")
    visitor.submit("Register schema")
    expect(visitor.main.get_by_role("status")).to_contain_text("Registered the schema as version 2")


def parcels(*fields: object) -> str:
    return json.dumps({"type": "record", "name": "Parcel", "fields": [{"name": "city", "type": "string"}, *fields]})


def records_are_sent_and_shown_by_their_schema(visitor: Visitor) -> None:
    main = visitor.main
    visitor.create_topic("parcels", "ottla.deletion.protection=true")
    register(REGISTRY, "parcels-value", parcels())
    register(REGISTRY, "parcels-value", parcels({"name": "grams", "type": "int", "default": 0, "doc": SCRIPT}))
    wrong = json.dumps({"city": SCRIPT, "grams": "many"})
    visitor.send("parcels", value=wrong, value_version="2")
    expect(main.get_by_role("alert")).to_contain_text("grams")
    expect(main.locator("[name=value]")).to_have_value(wrong)
    expect(main).to_contain_text("Protected from deletion")
    visitor.submit("Send record", value=wrong.replace('"many"', "250"))
    expect(main.locator("#value")).to_contain_text('"grams": 250')
    expect(visitor.page.locator(".injected")).to_have_count(0)
    visitor.follow("Avro")
    visitor.follow("parcels-value, version 2")
    visitor.submit("Compare")
    expect(main.locator("ins").filter(has_text="grams")).to_have_count(1)
    expect(visitor.page.locator(".injected")).to_have_count(0)


def decoded_records_are_found_exported_and_copied(visitor: Visitor) -> None:
    def last() -> tuple[bytes, object, object]:
        line = json.loads(visitor.fetch("records/export", topic="routes", format="jsonl").splitlines()[-1])
        value = line["value"].encode() if isinstance(line["value"], str) else b64decode(line["value"]["base64"])
        return value, line.get("value_decoded"), line["headers"]

    visitor.create_topic("routes")
    proto = 'syntax = "proto3"; message First { bool on = 1; } message Stop { int32 minutes = 1; }'
    named = b"\0" + register(REGISTRY, "routes-value", proto, "PROTOBUF").to_bytes(4, "big")
    producer = Producer({"bootstrap.servers": BROKER})
    producer.produce("routes", b"\0\0\0\x30\x39lost")
    producer.produce("routes", named + b"\x02\x02\x08")
    producer.produce("routes", b"\x08\x2a", headers=[("__value_schema_id", named + b"\x02\x02")])
    assert producer.flush(WAIT_S) == 0
    for offset, reason in [("0", "schema 12345, which is not in the registry"), ("1", "does not match schema")]:
        assert reason in visitor.fetch("record", topic="routes", partition="0", offset=offset)
    for query in [{"search": '"minutes": 42'}, {"filter": "minutes = 42"}]:
        page = text_of(visitor.fetch("records", 200, topic="routes", **query))
        assert "1 match after" in page and re.search(r"Incomplete: 2 [\w ]*could not be decoded", page), page
    filtered = visitor.fetch("records", topic="routes", where="minutes>41", value_as="hex")
    assert "1 match after" in filtered and "could not be decoded" in filtered, filtered
    visitor.open("records", topic="routes", where="minutes>41")
    visitor.main.get_by_role("link", name="Export JSON lines").click()
    expect(visitor.main.locator("[data-export-status]")).to_contain_text(re.compile("Nothing was exported.*decoded"))
    assert "08 2a" in visitor.fetch("records", topic="routes", value_as="hex")
    assert '{""minutes"":42}' in visitor.fetch("records/export", topic="routes", format="csv")
    value, decoded, headers = last()
    assert (value, decoded) == (b"\x08\x2a", {"minutes": 42})

    form = visitor.fetch("records/send", topic="routes", partition="0", offset="2")
    assert '{"minutes":42}' in text_of(form) and 'value="0-2"' in form and 'value="original" selected' in form
    visitor.post("records/send", topic="routes", original="0-2", value_as="original", value='{"minutes":7}')
    assert last() == (b"\x08\x07", {"minutes": 7}, headers)
    by_subject = {"value_as": "subject", "value_subject": "routes-value", "value_message": "Stop"}
    visitor.post(
        "records/send", 200, topic="routes", value='{"minutes":9}', headers="__value_schema_id=x", **by_subject
    )
    assert last() == (named + b"\x02\x02\x08\x09", {"minutes": 9}, [])


def a_broker_has_a_page(visitor: Visitor) -> None:
    visitor.open("brokers")
    with visitor.page.expect_navigation():
        visitor.main.locator("tbody a").click()
    expect(visitor.main.locator(".stat").first).to_have_text(re.compile(r"VersionOttla \d"))
    expect(visitor.main.locator("#disks tbody tr")).to_contain_text(["online"])
    visitor.main.get_by_role("searchbox").fill("log.retention.bytes")
    expect(visitor.page).to_have_url(re.compile("=log.retention.bytes$"))
    visitor.follow("Change log.retention.bytes")
    visitor.submit("Set", value="2TiB")
    visitor.submit("Apply the change")
    expect(visitor.main.locator("#found tbody tr").first).to_contain_text(re.compile(f"{2 << 40}.*This broker"))


def every_page_opens(visitor: Visitor) -> None:
    assert "This cluster has no audit topic" in visitor.fetch("audit")
    for path in ["transactions", "users", "rights", "quotas", "topic?name=orders", "topic/settings?name=orders", ""]:
        visitor.open(path)
        expect(visitor.page.locator("h1")).to_be_visible()
        expect(visitor.page.locator(".failure")).to_have_count(0)
    assert "no authorizer" in visitor.fetch("rights") and "SECURITY_DISABLED" not in visitor.fetch("errors")
    expect(visitor.main).to_contain_text("Healthy")
    expect(visitor.main.get_by_role("img", name="Records per second")).to_be_visible()


def tab_to(page: Page, target: Locator) -> None:
    for _ in range(40):
        page.keyboard.press("Tab")
        if target.evaluate("target => target === document.activeElement"):
            assert target.evaluate("target => getComputedStyle(target).outlineStyle") != "none"
            return
    raise AssertionError(f"Tab does not reach {target}")


def the_keyboard_is_enough(visitor: Visitor) -> None:
    page = visitor.page
    visitor.open("quotas")
    tab_to(page, page.get_by_role("navigation", name="Main").get_by_role("link", name="Topics"))
    with page.expect_navigation():
        page.keyboard.press("Enter")
    page.keyboard.press("/")
    page.keyboard.type("ord")
    expect(page).to_have_url(re.compile("=ord$"))
    tab_to(page, visitor.topic("orders"))
    with page.expect_navigation():
        page.keyboard.press("Enter")
    expect(page.locator("h1")).to_have_text("orders")

    background = page.evaluate("getComputedStyle(document.body).backgroundColor")
    tab_to(page, page.locator("[data-theme-toggle]"))
    page.keyboard.press("Enter")
    page.reload()
    expect(page.locator("html")).to_have_attribute("data-theme", "dark")
    expect(page.locator("body")).not_to_have_css("background-color", background)


@contextmanager
def serving(handler: type[BaseHTTPRequestHandler]) -> Iterator[str]:
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/"
        finally:
            server.shutdown()


@contextmanager
def other_site(html: str) -> Iterator[str]:
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.send_header("Content-Type", "text/html")
            self.end_headers()
            self.wfile.write(html.encode())

        def log_message(self, format: str, *args: object) -> None:
            pass

    with serving(Handler) as address:
        yield address


@contextmanager
def proxy(console: str) -> Iterator[str]:
    """Shows the console under another path without telling it, and drops the port from Host, as nginx's $host does."""
    prefix, target = "/tools/queue/", urlsplit(console)

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            if not self.path.startswith(prefix):
                return self.send_error(404)
            headers = {name: value for name, value in self.headers.items() if name != "Host"} | {"Host": "127.0.0.1"}
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            with closing(HTTPConnection(target.netloc, timeout=WAIT_S)) as link, suppress(ConnectionError):
                link.request(self.command, target.path + self.path.removeprefix(prefix), body, headers)
                answer = link.getresponse()
                self.send_response_only(answer.status)
                for name, value in answer.getheaders():
                    if name != "transfer-encoding":
                        self.send_header(name, value)
                self.end_headers()
                self.wfile.write(answer.read())

        def do_POST(self) -> None:
            self.do_GET()

    with serving(Handler) as address:
        yield urljoin(address, prefix)


def other_sites_are_refused(visitor: Visitor) -> None:
    """Another port of this host is sent the visitor's cookies. Its form is refused even with the right token."""
    visitor.open("topics/new")
    token = visitor.main.locator("[name=csrf]").input_value()
    page = visitor.context.new_page()
    for csrf in ["", token]:
        fields = f'<input name=name value=forged><input name=csrf value="{csrf}"><button>Go</button>'
        with other_site(f'<form method=post action="{visitor.base}topics/new">{fields}</form>') as address:
            page.goto(address)
            with page.expect_navigation() as navigation:
                page.get_by_role("button").click()
            assert navigation.value.status == 403, navigation.value.status

    response = page.goto(urljoin(visitor.base, "topics").replace("127.0.0.1", REBOUND))
    assert response and response.status in (403, 421), response
    assert "orders" not in page.content()
    page.close()
    visitor.open("topics")
    expect(visitor.topic("orders")).to_be_visible()
    expect(visitor.topic("forged")).to_have_count(0)


def the_admin_gives_rights(visitor: Visitor) -> None:
    visitor.open("")
    visitor.log_in("admin")
    for topic in ["news", "salaries"]:
        visitor.create_topic(topic)
        visitor.post("records/send", topic=topic, value=f"the first of {topic}")
    # Alice will be allowed to read this record, but not the schema of its key, which is now known to this session.
    register(SECURED_REGISTRY, "salaries-key", parcels())
    key = {"key": '{"city":"Oslo"}', "key_as": "subject", "key_subject": "salaries-key"}
    assert '"city": "Oslo"' in text_of(visitor.post("records/send", 200, topic="news", **key))
    visitor.open("rights")
    visitor.submit("Add ACL", principal="User:alice", operation="READ", resource_type="TOPIC")
    expect(visitor.main.get_by_role("alert")).to_contain_text("resource")
    visitor.submit("Add ACL", resource="news")
    expect(visitor.main.get_by_role("row").filter(has_text="User:alice")).to_contain_text("news")


def browsing_causes_no_errors(visitor: Visitor) -> None:
    """The visitor is the admin. Alice may read one topic, and only describe another."""
    paths = ["", "brokers", "broker?id=1", "topics", "schemas", "groups", "clients", "transactions", "errors", "users"]
    paths += ["rights", "quotas", "audit"]
    for name in ["news", "notes"]:
        paths += [f"{page}?topic={name}" for page in ["records", "records/tail", "records/send"]]
        paths += [f"topic{page}?name={name}" for page in ["", "/consumers", "/why", "/settings", "/purge"]]
    visitor.create_topic("notes")
    acl = {"principal": "User:alice", "operation": "DESCRIBE", "resource_type": "TOPIC", "resource": "notes"}
    visitor.open("rights")
    visitor.submit("Add ACL", **acl)
    assert visitor.context.browser
    with visiting(visitor.context.browser, visitor.address) as alice:
        alice.open("")
        alice.log_in("alice")
        for path in paths:
            alice.fetch(path)
            assert "Incomplete" not in visitor.fetch(path), path
            errors = visitor.fetch("errors", q="ottla-console")
            assert "data-error" not in errors, (path, text_of(errors))
        alice.fetch("records", 403, topic="salaries")
        assert "data-error" in visitor.fetch("errors", q="ottla-console"), "a real denial is listed"


def the_audit_trail_shows_an_acl_for_a_group(visitor: Visitor) -> None:
    visitor.open("rights")
    visitor.submit("Add ACL", principal="Group:<i>ops", operation="READ", resource_type="TOPIC", resource="reports")
    expect(visitor.main.get_by_role("row").filter(has_text="Group:<i>ops")).to_contain_text("reports")
    # Events are written in the background.
    deadline = time.monotonic() + WAIT_S
    while "Group:&lt;i&gt;ops" not in visitor.fetch("audit"):
        assert time.monotonic() < deadline, "the event is missing"
    visitor.open("audit")
    visitor.submit("Search", principal="admin", resource="Topic:salaries", event="change", since="1h")
    expect(visitor.main.locator("tbody tr")).to_have_text([re.compile("CreateTopics.*User:admin.*salaries.*OK")])
    visitor.submit("Search", principal="Group:admin")
    expect(visitor.main).to_contain_text("No matching events")
    visitor.submit("Search", since="yesterday")
    expect(visitor.main).to_contain_text("is not a time")


def a_user_logs_in(visitor: Visitor) -> None:
    visitor.open("topics")
    visitor.submit("Log in", user="alice", password="wrong")
    expect(visitor.page.locator(".notice.bad")).to_be_visible()
    visitor.log_in("alice")
    expect(visitor.page.locator("h1")).to_have_text("Overview")


def a_user_has_only_their_rights(visitor: Visitor) -> None:
    topics = visitor.fetch("topics")
    assert ">news<" in topics and "salaries" not in topics
    assert "the first of" not in visitor.fetch("records", 403, topic="salaries")
    rights = visitor.fetch("rights")
    assert "requires the Describe permission" in rights and "<table" not in rights, rights
    audit = visitor.fetch("audit")
    assert "requires the Read permission" in audit and "salaries" not in audit, audit
    refused = visitor.post("topics/new", 403, name="mine", partitions="1")
    assert re.search(r"\(\w+ requires the \w+ permission on the", refused), refused
    assert "salaries" not in visitor.fetch("schemas")
    clients = visitor.fetch("clients", window="1h")
    assert "clients are not shown" in clients and "as admin" not in clients, clients
    assert "city" not in visitor.fetch("subject", 403, name="salaries-key")
    assert "TOPIC_AUTHORIZATION_FAILED" in visitor.post("topics/new", 403, name="mine", partitions="1")
    assert "AUTHORIZATION_FAILED" in visitor.post("records/send", 403, topic="news", value="a rumour")
    news = text_of(visitor.fetch("records", topic="news"))
    assert "the first of news" in news and "2 records." in news and "city" not in news, news


def a_user_is_refused_and_logs_out(visitor: Visitor) -> None:
    visitor.send("news", value="a rumour")
    expect(visitor.main).to_contain_text("AUTHORIZATION_FAILED")
    visitor.submit("Log out")
    visitor.open("topics")
    expect(visitor.page.get_by_role("button", name="Log in")).to_be_visible()


def the_command_needs_its_token(visitor: Visitor) -> None:
    visitor.fetch("topics", 401)
    visitor.open("", 401, token="x" * len(urlsplit(visitor.address).query.removeprefix("token=")))
    visitor.open(visitor.address)
    assert "token" not in visitor.page.url
    visitor.create_topic("drafts")
    visitor.open("topic/settings", name="drafts")
    visitor.submit("Delete topic", confirm="drafts")
    expect(visitor.topic("orders")).to_be_visible()
    expect(visitor.topic("drafts")).to_have_count(0)


def read_only_changes_nothing(visitor: Visitor) -> None:
    visitor.open(visitor.address)
    expect(visitor.page.get_by_text("Read-only", exact=True)).to_be_visible()
    of_topic = [f"topic/{page}?name=orders&count=2" for page in ["settings", "purge", "partitions"]]
    others = ["topics/new", "records/send?topic=parcels", "quotas", "group/reset?name=billing&to=earliest"]
    for path in [*of_topic, *others, "schemas/new"]:
        assert 'method="post"' not in visitor.fetch(path), path
    response = visitor.context.request.post(
        urljoin(visitor.base, "topic/delete"),
        form={"name": "orders", "confirm": "orders"},
        headers={"Origin": visitor.base.rstrip("/")},
    )
    assert response.status == 403 and "read-only" in response.text().lower(), response.text()
    assert "a pear" in visitor.fetch("records", topic="orders")
    assert '"grams": 250' in text_of(visitor.fetch("records", topic="parcels"))
    visitor.open("record", topic="orders", partition="0", offset="1")
    expect(visitor.main.get_by_role("button")).to_contain_text(["Copy record"])
    expect(visitor.main.locator("form[method=post]")).to_have_count(0)


AS_ALICE = [a_user_logs_in, a_user_has_only_their_rights, a_user_is_refused_and_logs_out]
# Each entry is one visitor. Later steps use what earlier ones have made.
VISITS = [
    (
        OPEN,
        [
            records_are_sent_tailed_and_found,
            scripts_stay_text,
            a_finding_is_mended_by_a_reset,
            a_topic_is_changed_only_after_asking,
            a_setting_that_deletes_records_needs_confirmation,
            records_are_filtered_and_expanded,
            a_filter_explains_why_it_finds_nothing,
            columns_apply_to_pages_exports_and_the_tail,
            a_broker_has_a_page,
            every_page_opens,
            the_keyboard_is_enough,
            other_sites_are_refused,
            transactions_are_paged_with_the_open_one_first,
            a_refused_producer_is_shown,
            charts_are_filled_at_once,
            charts_show_values_and_have_a_range,
            clients_are_listed_with_their_charts_and_errors,
            names_cannot_reverse_a_page,
            a_compressed_record_is_sent_again,
            records_are_shown_copied_and_exported,
            an_export_is_whole_or_fails,
            a_list_says_that_it_skips_late_records,
            a_double_click_sends_one_record,
            blocked_and_stopped_groups_are_named,
            records_of_transactions_are_marked,
            records_are_sent_and_shown_by_their_schema,
            decoded_records_are_found_exported_and_copied,
            a_schema_is_checked_and_registered,
            a_share_group_shows_its_dead_letters,
        ],
    ),
    (SECURED, [the_admin_gives_rights, browsing_causes_no_errors, the_audit_trail_shows_an_acl_for_a_group]),
    (SECURED, AS_ALICE),
    (COMMAND, [the_command_needs_its_token]),
    (READ_ONLY, [read_only_changes_nothing]),
]
BEHIND_A_PROXY = [(OPEN, [a_tail_leads_to_its_records]), (SECURED, AS_ALICE)]


def main() -> None:
    with chromium() as browser:
        for address, steps in VISITS:
            visit(browser, address, steps)
        for address, steps in BEHIND_A_PROXY:
            with proxy(address) as proxied:
                visit(browser, proxied, steps, "behind a proxy")
    print("all checks hold")


main()
