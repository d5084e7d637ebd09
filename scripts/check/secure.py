"""Checks that the nodes of deploy/secure.yaml answer nobody without a login or a certificate, that Prometheus authenticates to the brokers over
TLS, and that each node notices when its certificate is renewed."""
import pathlib
import sys

import yaml

ROOT = pathlib.Path(__file__).parents[2]
services = {file: yaml.safe_load((ROOT / "deploy" / file).read_text())["services"] for file in ("compose.yaml", "secure.yaml")}
jobs = yaml.safe_load((ROOT / "deploy/monitoring/prometheus-secure.yaml").read_text())["scrape_configs"]
scraped = {target.partition(":")[0]: job for job in jobs for target in job["static_configs"][0]["targets"]}

for name, service in services["compose.yaml"].items():
    environment = service["environment"] | services["secure.yaml"].get(name, {}).get("environment", {})
    if "KAFKA_AUTHORIZER_CLASS_NAME" in environment:
        job = scraped[name]
        if job["scheme"] != "https" or not environment["KAFKA_OTTLA_HTTP_LISTENER"].startswith("https://"):
            sys.exit(f"deploy/secure.yaml: Prometheus would send its password to {name} unencrypted")
        if environment["KAFKA_OTTLA_METRICS_PRINCIPALS"] != "User:" + job["basic_auth"]["username"]:
            sys.exit(f"deploy/secure.yaml: {name} does not admit the user of Prometheus")
    elif name.startswith("broker"):
        sys.exit(f"deploy/secure.yaml: {name} has no authorizer, so its metrics name topics to everybody")
    protocols = environment["KAFKA_LISTENER_SECURITY_PROTOCOL_MAP"].split(",")
    if any("PLAINTEXT" in protocol for protocol in protocols):
        sys.exit(f"deploy/secure.yaml: {name} has a listener in the clear: {protocols}")
    if f"./certificates/{name}:/certificates:ro" not in services["secure.yaml"].get(name, {}).get("volumes", []):
        sys.exit(f"deploy/secure.yaml: {name} does not mount the directory of its certificate; a file by itself would stay the old one")
