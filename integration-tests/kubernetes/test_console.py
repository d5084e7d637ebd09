"""The console of the chart. The cluster has no Ingress controller, so the test sends the headers of one."""

from pathlib import Path

import requests
from certificates import issue_certificate
from namespace import Namespace, listens, until


def test_a_password_login_works_through_the_service_of_a_cluster_with_tls(namespace: Namespace, tmp_path: Path) -> None:
    issue_certificate(namespace, tmp_path)
    namespace.secret("ottla-users", {"ottla-node": "of-nodes", "admin": "of-admin"})
    namespace.install(
        "../values.yaml",
        "tls.secretName=ottla-tls",
        "auth.secretName=ottla-users",
        "auth.superUsers={admin}",
        "topics[0].name=orders",
        "topics[0].partitions=1",
        "console.enabled=true",
        "console.url=https://tools.example.com/kafka/",
        "console.tls.secretName=ottla-tls",
        "console.ingress.enabled=true",
    )
    service = f"ottla-console.{namespace.name}.svc"
    until("the Service", lambda: listens(service, 8080))
    url, headers = f"https://{service}:8080/kafka", {"Host": "tools.example.com", "X-Forwarded-Proto": "https"}
    ca = str(tmp_path / "ca.crt")

    form = {"user": "admin", "password": "of-admin", "mechanism": "PLAIN"}
    login = requests.post(f"{url}/login", form, headers=headers, verify=ca, allow_redirects=False, timeout=30)
    assert login.is_redirect, login.text
    headers["Cookie"] = login.headers["Set-Cookie"].partition(";")[0]

    def topics() -> str:
        return requests.get(f"{url}/topics", headers=headers, verify=ca, timeout=30).text

    until("the topic", lambda: "orders" in topics())
    # Each request has a new connection, and only one of the three brokers has the session.
    assert all("orders" in topics() for _ in range(20))
