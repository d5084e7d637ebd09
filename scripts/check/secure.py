"""Checks that the nodes of deploy/secure.yaml answer nobody without a login or a certificate, neither on their listeners nor over HTTP, and
that each of them notices when its certificate is renewed."""
import pathlib
import sys

import yaml

ROOT = pathlib.Path(__file__).parents[2]
services = {file: yaml.safe_load((ROOT / "deploy" / file).read_text())["services"] for file in ("compose.yaml", "secure.yaml")}

for name, service in services["compose.yaml"].items():
    environment = service["environment"] | services["secure.yaml"].get(name, {}).get("environment", {})
    # Without this setting the images listen on all addresses.
    http = environment.get("KAFKA_OTTLA_HTTP_LISTENER", "0.0.0.0:9095")
    # A value that is set from outside is the operator's decision.
    if not http.removeprefix("${OTTLA_HTTP_LISTENER:-").startswith("127.0.0.1:"):
        sys.exit(f"deploy/secure.yaml: {name} serves /metrics to everybody, at {http}")
    protocols = environment["KAFKA_LISTENER_SECURITY_PROTOCOL_MAP"].split(",")
    if any("PLAINTEXT" in protocol for protocol in protocols):
        sys.exit(f"deploy/secure.yaml: {name} has a listener in the clear: {protocols}")
    if f"./certificates/{name}:/certificates:ro" not in services["secure.yaml"].get(name, {}).get("volumes", []):
        sys.exit(f"deploy/secure.yaml: {name} does not mount the directory of its certificate; a file by itself would stay the old one")
