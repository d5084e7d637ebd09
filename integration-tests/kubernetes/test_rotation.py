"""The procedures of docs/secure/kubernetes.md that change the nodes' credentials."""

from certificates import certificate_at, issue_certificate
from load import load
from namespace import until

TOPIC = ("apply.enabled=true", "apply.topics[0].name=orders", "apply.topics[0].partitions=3")


def test_the_password_of_the_nodes_is_changed_under_load(namespace):
    namespace.secret("ottla-users", {"ottla-node": "old", "ottla-node-2": "new", "admin": "of-admin"})
    auth = ("auth.secretName=ottla-users", "auth.superUsers={admin}")
    namespace.install("manifests.yaml", "plainNames=false", *auth, *TOPIC)
    settings = {
        "bootstrap.servers": f"ottla-broker.{namespace.name}.svc:9092",
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "PLAIN",
        "sasl.username": "admin",
        "sasl.password": "of-admin",
    }
    with load("orders", settings):
        namespace.upgrade("auth.nodeUsers={ottla-node,ottla-node-2}")
        namespace.upgrade("auth.nodeUsers={ottla-node-2,ottla-node}")
        namespace.upgrade("auth.nodeUsers={ottla-node-2}")
    mounted = namespace.kubectl("get", "statefulsets", "--output=jsonpath={..key}")
    assert set(mounted.split()) == {"admin", "ottla-node-2"}


def test_the_subject_of_the_nodes_is_changed_under_load(namespace, tmp_path):
    issue_certificate(namespace, tmp_path)
    namespace.install("../values.yaml", "tls.secretName=ottla-tls", *TOPIC)
    service = f"ottla-broker.{namespace.name}.svc"
    settings = {
        "bootstrap.servers": f"{service}:9092",
        "security.protocol": "SSL",
        "ssl.ca.location": str(tmp_path / "ca.crt"),
    }
    with load("orders", settings):
        namespace.upgrade("tls.nodeSubjects={CN=ottla-node,CN=renamed}")
        renamed = issue_certificate(namespace, tmp_path, subject="/CN=renamed")
        hosts = [f"ottla-broker-{number}.{service}" for number in (1, 2, 3)]
        until("the new certificate", lambda: {certificate_at(host, 9092) for host in hosts} == {renamed})
        # Open connections still have the old subject.
        assert "not a node" not in namespace.kubectl("logs", "statefulset/ottla-broker", "--all-pods", "--tail=-1")
        namespace.upgrade("tls.nodeSubjects=null")
