"""Faults on demand, by the package's methods and as JSON."""

from __future__ import annotations

import base64
import json
import subprocess
from contextlib import closing
from http.client import HTTPConnection
from typing import Any

import pytest
from confluent_kafka import Consumer, KafkaError, Producer

import ottla

RULE = {"action": "disconnect", "api": "produce"}
AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
LOGINS = {"listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT", "sasl.enabled.mechanisms": "SCRAM-SHA-512"}
USERS = {"ottla.first.users": ";".join(f"SCRAM-SHA-512=[name={it},password=secret-of-{it}]" for it in ["ann", "bob"])}


def call(broker: ottla.Broker, request: str, body: object = None, **headers: str) -> tuple[int, Any]:
    headers = {name.replace("_", "-"): value for name, value in {"Content_Type": "application/json", **headers}.items()}
    data = body if body is None or isinstance(body, bytes) else json.dumps(body)
    with closing(HTTPConnection(broker.http_url.removeprefix("http://"), timeout=30)) as connection:
        connection.request(*request.split(), data, headers)
        response = connection.getresponse()
        return response.status, json.load(response)


def basic(login: str) -> str:
    return f"Basic {base64.b64encode(login.encode()).decode()}"


def send(broker: ottla.Broker) -> int | None:
    codes = []
    producer = Producer({"bootstrap.servers": broker.bootstrap_servers})
    producer.produce("orders", b"pear", on_delivery=lambda error, _: codes.append(error and error.code()))
    producer.flush(30)
    return codes[0]


def test_a_fault_ends_with_its_block_also_at_an_exception(ottla_broker: ottla.Broker) -> None:
    with pytest.raises(KeyError), ottla_broker.fault("error", "TOPIC_AUTHORIZATION_FAILED", api="produce") as fault:
        assert fault.hits == 0
        assert send(ottla_broker) == KafkaError.TOPIC_AUTHORIZATION_FAILED
        assert fault.hits == 1
        raise KeyError
    assert (send(ottla_broker), fault.hits, call(ottla_broker, "GET /faults")) == (None, 1, (200, []))


def test_a_fault_that_has_vanished_does_not_pretend_to_know_its_hits(ottla_broker: ottla.Broker) -> None:
    with ottla_broker.fault("delay", delay_ms=1) as cleared:
        call(ottla_broker, "DELETE /faults")
    with ottla_broker.fault("disconnect") as stopped:
        ottla_broker.stop()
    for fault in [cleared, stopped]:
        with pytest.raises(ottla.FaultError, match="unknown"):
            _ = fault.hits


def test_a_member_expires(ottla_broker: ottla.Broker) -> None:
    send(ottla_broker)
    consumer = Consumer(
        {"bootstrap.servers": ottla_broker.bootstrap_servers, "group.id": "g", "auto.offset.reset": "earliest"}
    )
    with closing(consumer):
        consumer.subscribe(["orders"])
        assert consumer.poll(30).value() == b"pear"
        with pytest.raises(ottla.FaultError, match="nobody"):
            ottla_broker.expire_member("g", "nobody")
        member = consumer.memberid()
        assert member in ottla_broker.expire_member("g")[0]


def test_rules_are_the_same_objects_as_those_of_the_command(ottla_broker: ottla.Broker) -> None:
    given = {"action": "error", "error": "not-coordinator", "api": "OffsetCommit", "group": "g", "after": 3, "times": 2}
    status, rule = call(ottla_broker, "POST /faults", b"\xef\xbb\xbf" + json.dumps(given).encode())
    expected = {**given, "error": "NOT_COORDINATOR", "api": "offset-commit", "hits": 0}
    assert (status, {key: rule[key] for key in expected}) == (200, expected)
    assert call(ottla_broker, "GET /faults") == (200, [rule])
    command = [
        ottla.find_program("ottla"),
        "--bootstrap",
        ottla_broker.bootstrap_servers,
        "fault",
        "list",
        "-o",
        "json",
    ]
    assert json.loads(subprocess.check_output(command)) == rule
    for method in ["GET", "DELETE"]:
        assert call(ottla_broker, f"{method} /faults/{rule['id']}") == (200, rule)
    assert call(ottla_broker, f"GET /faults/{rule['id']}")[0] == 404


def test_bad_requests_and_other_sites_are_refused_in_words(ottla_broker: ottla.Broker) -> None:
    for request, body, headers, status, words in [
        ("POST /faults", {**RULE, "topics": "a"}, {}, 400, "unknown field `topics`"),
        ("POST /faults", {**RULE, "times": -1}, {}, 400, "-1"),
        ("POST /faults", {**RULE, "api": "prodcue"}, {}, 400, "prodcue"),
        ("POST /faults", b"{", {}, 400, "EOF"),
        ("POST /faults", b" " * 65537, {}, 413, "65536 bytes"),
        ("POST /faults/events", {"event": "fence", "group": "g"}, {}, 400, "unknown field `group`"),
        ("POST /faults/events", {"event": "rebalance", "group": "nobody"}, {}, 404, "nobody"),
        ("PUT /faults", RULE, {}, 405, "POST"),
        ("GET /faults/first", None, {}, 404, "/faults/ID"),
        ("POST /faults", RULE, {"Content_Type": "text/plain"}, 415, "application/json"),
        ("POST /faults", RULE, {"Origin": "http://site.example"}, 403, "another site"),
        ("DELETE /faults", None, {"Sec_Fetch_Site": "same-site"}, 403, "another site"),
        ("GET /faults", None, {"Host": "site.example"}, 403, "ottla.console.hosts"),
        ("POST /faults", RULE, {"X_Forwarded_For": "192.0.2.1"}, 403, "proxy"),
    ]:
        got, answer = call(ottla_broker, request, body, **headers)
        assert got == status and words in answer["error"], (request, headers, got, answer)
    assert call(ottla_broker, "GET /faults") == (200, [])


@pytest.mark.parametrize("ottla_settings", [{"ottla.faults.enable": False}])
def test_a_broker_without_faults_names_the_setting(ottla_broker: ottla.Broker) -> None:
    with pytest.raises(ottla.FaultError, match=r"ottla\.faults\.enable=true"):
        ottla_broker.fault("disconnect")


@pytest.mark.parametrize(
    ("ottla_settings", "status_of_bob"),
    [({**USERS, **LOGINS}, 200), ({**USERS, **AUTHORIZER, "super.users": "User:ann;User:ANONYMOUS"}, 403)],
)
def test_a_protected_broker_needs_a_login_and_the_right(ottla_broker: ottla.Broker, status_of_bob: int) -> None:
    with pytest.raises(ottla.FaultError, match="needs a login"):
        ottla_broker.fault("disconnect")
    assert call(ottla_broker, "GET /faults", Authorization=basic("bob:secret-of-bob"))[0] == status_of_bob
    ottla_broker.fault_login = ("ann", "secret-of-ann")
    with ottla_broker.fault("disconnect") as fault:
        assert fault.hits == 0
    assert call(ottla_broker, "GET /faults", Authorization=basic("ann:wrong"))[0] == 401
    status, answer = call(ottla_broker, "GET /faults", Authorization=basic("ann:secret-of-ann"), Host="192.0.2.1")
    assert status == 403 and "plain HTTP" in answer["error"]
