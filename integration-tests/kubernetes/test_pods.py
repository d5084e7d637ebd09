"""The chart's pods at work, on three nodes in three zones."""

import json
import time
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest
import requests
from bucket import bucket
from certificates import certificate_at, issue_certificate
from confluent_kafka.admin import AdminClient
from load import load
from namespace import DEPLOY, CommandError, Namespace, listens, run, until


def in_sync(client, topic):
    return {
        frozenset(partition.isrs)
        for partition in client.list_topics(topic, timeout=60).topics[topic].partitions.values()
    }


def probe(host, path):
    # For a while, the name still leads to the pod's old address.
    with suppress(requests.RequestException):
        return requests.get(f"http://{host}:9095/{path}", timeout=3).ok


def test_the_released_manifests_are_upgraded_in_place_and_wait_for_each_broker(namespace):
    namespace.kubectl("apply", "--filename=/shared/released")
    namespace.await_rollout()
    claims, pods = namespace.ids("persistentvolumeclaims"), namespace.ids("pods")
    service = f"broker.{namespace.name}.svc"
    ottla, settings = partial(run, "ottla", "-b", f"{service}:9092"), {"bootstrap.servers": f"{service}:9092"}
    admin = AdminClient(settings)
    # Broker 3 is the first to restart, and cannot catch up while it is throttled.
    ottla("topic", "create", "orders", "--partitions=3", "--config=follower.replication.throttled.replicas=*")
    ottla("config", "set", "broker", "3", "follower.replication.throttled.rate=1")

    with load("orders", settings):
        namespace.kubectl("apply", "--filename", DEPLOY / "kubernetes")
        namespace.kubectl("patch", "statefulset", "broker", "coordinator", '--patch={"spec": {"minReadySeconds": 0}}')
        until("a new broker 3", lambda: namespace.ids("pods").get("broker-3") not in (None, pods["broker-3"]))
        until("broker 3 to serve", lambda: probe(f"broker-3.{service}", "readyz"))
        # Several periods of the probe.
        time.sleep(8)
        assert frozenset({1, 2}) in in_sync(admin, "orders")
        assert namespace.ids("pods")["broker-2"] == pods["broker-2"]
        eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "broker-1"}})
        with pytest.raises(CommandError, match="disruption budget"):
            namespace.kubectl(
                "create",
                f"--raw=/api/v1/namespaces/{namespace.name}/pods/broker-1/eviction",
                "--filename=-",
                text=eviction,
            )

        ottla("config", "unset", "broker", "3", "follower.replication.throttled.rate")
        namespace.await_rollout()
    assert not namespace.ids("pods").items() & pods.items()
    assert namespace.ids("persistentvolumeclaims") == claims
    assert in_sync(admin, "orders") == {frozenset({1, 2, 3})}


def test_a_secure_cluster_is_updated_and_grows_under_load_from_outside(namespace, tmp_path):
    machines = [node["status"]["addresses"][0]["address"] for node in namespace.items("nodes").values()]
    issue_certificate(namespace, tmp_path, machines)
    passwords = {"ottla-node": "of-nodes\n", "admin": "a,b;c $(x) #'ä", "alice": "hers", "bob.b-b": "his"}
    namespace.secret("ottla-users", passwords)
    # Other ports than those of the dry runs.
    namespace.install("secure.yaml", "brokers.antiAffinity=preferred", "external.nodePort=30050")
    ca, service = str(tmp_path / "ca.crt"), f"ottla-broker.{namespace.name}.svc"

    def ottla(user, *arguments):
        login = ("--ca", ca, "--user", user, "--mechanism=plain")
        return run("env", f"OTTLA_PASSWORD={passwords[user]}", "ottla", "-b", f"{service}:9092", *login, *arguments)

    until("the topics", lambda: "customers" in ottla("admin", "topic", "list"))
    assert "compact" in ottla("admin", "topic", "describe", "customers")
    assert "orders" not in ottla("alice", "topic", "list")
    with pytest.raises(CommandError, match=r"(?i)authentication|login|log in"):
        ottla("bob.b-b", "topic", "list")
    ottla("admin", "acl", "add", "alice", "--allow=all", "--topic=orders", "--group=load")
    until("the Service", lambda: listens(f"ottla-registry.{namespace.name}.svc", 8081))
    registry = partial(
        requests.get, f"https://ottla-registry.{namespace.name}.svc:8081/subjects", verify=ca, timeout=30
    )
    assert (registry().status_code, registry(auth=("alice", "hers")).json()) == (401, [])

    login = {"sasl.mechanism": "PLAIN", "sasl.username": "alice", "sasl.password": "hers"}
    settings = {
        "bootstrap.servers": f"{machines[0]}:30050",
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": ca,
        **login,
    }
    with load("orders", settings):
        namespace.upgrade("auth.users={alice,bob.b-b}")
        pods = namespace.ids("pods")
        renewed = issue_certificate(namespace, tmp_path, machines)
        namespace.upgrade("brokers.replicas=4")
        ports = range(30051, 30055)
        until("the new certificate", lambda: {certificate_at(machines[0], port) for port in ports} == {renewed})
    assert pods.items() < namespace.ids("pods").items()
    assert "orders" not in ottla("bob.b-b", "topic", "list")

    admin, placed = AdminClient(settings), namespace.items("pods")
    brokers = admin.describe_cluster(request_timeout=60).result().nodes
    assert len(brokers) == 4
    for broker in brokers:
        pod = placed[f"ottla-broker-{broker.id}"]
        zone = pod["spec"]["nodeName"].replace("machine", "zone")
        assert (broker.host, broker.port, broker.rack) == (pod["status"]["hostIP"], 30050 + broker.id, zone)


def test_one_node_becomes_three_and_one_again_with_its_records(namespace, tmp_path):
    issue_certificate(namespace, tmp_path)
    namespace.install("single.yaml", "tls.secretName=ottla-tls", "tls.clientCertificates=true")
    anonymous = partial(run, "ottla", "-b", f"ottla-broker.{namespace.name}.svc:9092", "--ca", tmp_path / "ca.crt")
    ottla = partial(anonymous, "--certificate", tmp_path / "tls.crt", "--key-file", tmp_path / "tls.key")
    until("the topic", lambda: "orders" in ottla("topic", "list"))
    ottla("produce", "orders", text="first\n")
    with pytest.raises(CommandError, match="certificate"):
        anonymous("topic", "list")
    with pytest.raises(CommandError, match="dedicated must stay false"):
        namespace.upgrade("coordinators.dedicated=true")
    with pytest.raises(CommandError, match="with empty volumes"):
        namespace.upgrade("fullnameOverride=other")

    namespace.upgrade("brokers.replicas=3")
    ottla("produce", "orders", text="second\n")
    quorum = [json.loads(line) for line in ottla("cluster", "quorum", "--output=json").splitlines()]
    assert sorted(node["role"] for node in quorum) == ["leader", "voter", "voter"]

    with pytest.raises(CommandError, match="would shrink to 1"):
        namespace.upgrade("brokers.replicas=2")
    ottla("cluster", "remove-voter", "2", "3")
    namespace.upgrade("brokers.replicas=1", "coordinators.shrunkTo=1")
    assert sorted(ottla("consume", "orders").split()) == ["first", "second"]


def test_the_table_writer_copies_a_topic_to_a_bucket(
    namespace: Namespace, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    issue_certificate(namespace, tmp_path)
    namespace.install("single.yaml", "tls.secretName=ottla-tls")
    ottla = partial(run, "ottla", "-b", f"ottla-broker.{namespace.name}.svc:9092", "--ca", tmp_path / "ca.crt")
    until("the topic", lambda: "orders" in ottla("topic", "list"))
    ottla("produce", "orders", text="first\nsecond\n")

    def verified_rows() -> int:
        # The command fails until the table exists.
        with suppress(CommandError):
            return json.loads(ottla("table", "verify", "orders", "--to=s3://lake/shop", "--output=json"))["matched"]
        return 0

    with bucket("lake", tmp_path) as variables:
        for name, value in variables.items():
            monkeypatch.setenv(name, value)
        namespace.secret("ottla-tables", variables)
        namespace.upgrade(
            "tables.enabled=true",
            "tables.topics={ord.*}",
            "tables.to=s3://lake/shop",
            "tables.secretName=ottla-tables",
            "tables.extraArgs={--commit-interval=1s}",
            "tables.resources.requests.cpu=100m",
        )
        until("both rows", lambda: verified_rows() == 2)
        # This also checks that no pod has crashed.
        namespace.await_rollout()
