"""The hook that runs `ottla apply`."""

import json
from functools import partial

import pytest
from certificates import issue_certificate
from confluent_kafka.admin import AdminClient
from namespace import CHART, CommandError, run, until

ANNA = "anna@example.com"


def upgrade(namespace, **apply):
    return namespace.helm("upgrade", "ottla", CHART, "--reuse-values", "--values=-", text=json.dumps({"apply": apply}))


def processes(namespace):
    return {
        name: (pod["metadata"]["uid"], pod["status"]["containerStatuses"][0]["containerID"])
        for name, pod in namespace.items("pods").items()
        if name.startswith("ottla-broker")
    }


def test_an_upgrade_changes_a_topic_an_acl_and_a_password_without_a_restart(namespace, tmp_path):
    issue_certificate(namespace, tmp_path)
    namespace.secret("ottla-users", {"ottla-node": "of-nodes", "admin": "of-admin"})
    first, second = 'first-secret,="$(x)', "second-secret"
    namespace.secret("ottla-passwords", {"ANNA_PASSWORD": first})
    namespace.install("apply.yaml")
    ca, bootstrap = str(tmp_path / "ca.crt"), f"ottla-broker.{namespace.name}.svc:9092"

    def ottla(user, password, *arguments, text=""):
        login = ("--ca", ca, "--user", user)
        return run("env", f"OTTLA_PASSWORD={password}", "ottla", "-b", bootstrap, *login, *arguments, text=text)

    def leaders(password, mechanism):
        login = {"sasl.mechanism": mechanism, "sasl.username": ANNA, "sasl.password": password}
        settings = {"bootstrap.servers": bootstrap, "security.protocol": "SASL_SSL", "ssl.ca.location": ca}
        topic = AdminClient(settings | login).list_topics(timeout=60).topics["shop.orders"]
        return sorted(partition.replicas[0] for partition in topic.partitions.values())

    admin = partial(ottla, "admin", "of-admin", "--mechanism=plain")
    assert leaders(first, "SCRAM-SHA-256") == leaders(first, "SCRAM-SHA-512") == [1, 2, 3]
    assert "shop.orders-value" in admin("schema", "list")
    assert ANNA in admin("quota", "list")
    with pytest.raises(CommandError, match="Write"):
        ottla(ANNA, first, "produce", "shop.orders", text="refused\n")
    before, revisions = processes(namespace), namespace.ids("controllerrevisions")

    values = json.loads(namespace.helm("get", "values", "ottla", "--output=json"))["apply"]
    values["topics"][0] |= {"partitions": 4, "settings": {"retention.ms": 2592000000}}
    values["acls"][0]["allow"].append("write")
    namespace.secret("ottla-passwords", {"ANNA_PASSWORD": second})
    upgrade(namespace, **values)

    assert len(leaders(second, "SCRAM-SHA-256")) == 4
    assert "2592000000" in admin("config", "describe", "topic", "shop.orders", "retention.ms", "--output=json")
    ottla(ANNA, second, "produce", "shop.orders", text="accepted\n")
    with pytest.raises(CommandError, match=r"(?i)authentication"):
        ottla(ANNA, first, "topic", "list")
    assert (processes(namespace), namespace.ids("controllerrevisions")) == (before, revisions)
    log = namespace.kubectl("logs", "job/ottla-apply", "--all-containers")
    assert "retention.ms" in log
    assert second not in log + namespace.kubectl("get", "configmaps,jobs", "--output=yaml")


def test_records_are_deleted_only_when_the_values_ask_for_it(namespace):
    kept, added = ({"name": name, "partitions": 1} for name in ("shop.kept", "shop.added"))
    values = ("apply.enabled=true", "apply.topics[0].name=shop.kept", "apply.topics[0].partitions=1")
    namespace.install("single.yaml", *values, "apply.prune={shop.*}")
    ottla = partial(run, "ottla", "-b", f"ottla-broker.{namespace.name}.svc:9092")
    upgrade(namespace, topics=[kept, added])
    ottla("produce", "shop.added", text="record\n")

    shortened = [kept, added | {"settings": {"retention.ms": 1}}]
    with pytest.raises(CommandError, match="--allow-data-loss"):
        upgrade(namespace, topics=shortened)
    assert "--allow-data-loss" in namespace.kubectl("logs", "job/ottla-apply")
    # The first revision prunes, and lacks the topic.
    namespace.helm("rollback", "ottla", "1")
    # With --wait, Helm 4.2 sometimes fails at once because a resource is still terminating.
    namespace.helm("uninstall", "ottla")
    until("the broker's pod to be deleted", lambda: "ottla-broker-1" not in namespace.items("pods"))
    namespace.install("single.yaml", *values)
    assert ottla("consume", "shop.added") == "record\n"

    upgrade(namespace, topics=shortened, allowDataLoss=True)
    upgrade(namespace, topics=[kept], prune=["shop.*"])
    topics = ottla("topic", "list")
    assert ("orders" in topics, "shop.kept" in topics, "shop.added" in topics) == (True, True, False)
