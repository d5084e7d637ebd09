"""Checks deploy/monitoring: promtool accepts the files and the cases of alerts.test.yaml, the dashboard's expressions are valid PromQL,
docs/reference/metrics.md lists every metric that is used, and every alert fires in at least one case."""
import json
import pathlib
import re
import subprocess
import sys
import tempfile

import yaml

ROOT = pathlib.Path(__file__).parents[2]
MONITORING = ROOT / "deploy/monitoring"
PROMTOOL = ROOT / ".venv/bin/promtool"


def promtool(*arguments):
    done = subprocess.run([PROMTOOL, *arguments], capture_output=True, text=True, cwd=MONITORING)
    if done.returncode:
        sys.exit(f"promtool {' '.join(map(str, arguments))}:\n{done.stdout}{done.stderr}")


rules = [rule for group in yaml.safe_load((MONITORING / "alerts.yaml").read_text())["groups"] for rule in group["rules"]]
dashboard = json.loads((MONITORING / "dashboard.json").read_text())
drawn = [target["expr"] for panel in dashboard["panels"] for target in panel.get("targets", [])]

promtool("check", "rules", "alerts.yaml")
cases = yaml.safe_load((MONITORING / "alerts.test.yaml").read_text())
tests = [test for case in cases["tests"] for test in case.get("alert_rule_test", [])]
# promtool compares all annotations, but the cases state only the summary, since the others are constant.
annotations = {rule["alert"]: rule["annotations"] for rule in rules if "alert" in rule}
for test in tests:
    for expected in test.get("exp_alerts", []):
        for key in ("description", "runbook"):
            expected["exp_annotations"][key] = annotations[test["alertname"]][key]
with tempfile.NamedTemporaryFile("w", suffix=".yaml") as file:
    yaml.safe_dump(cases | {"rule_files": [str(MONITORING / "alerts.yaml")]}, file)
    file.flush()
    promtool("test", "rules", file.name)
for name in ("prometheus.yaml", "prometheus-secure.yaml", "prometheus-kubernetes.yaml"):
    config = yaml.safe_load((MONITORING / name).read_text())
    # By default Prometheus scrapes once a minute, and rates over one minute would be empty.
    if config["global"]["scrape_interval"] != "15s":
        sys.exit(f"{name}: dashboard and alerts count on a scrape_interval of 15s")
    for job in config["scrape_configs"]:
        # Debian's promtool is built without support for this.
        job.pop("kubernetes_sd_configs", None)
    with tempfile.NamedTemporaryFile("w", suffix=".yaml") as file:
        yaml.safe_dump(config, file)
        file.flush()
        promtool("check", "config", "--syntax-only", file.name)
with tempfile.NamedTemporaryFile("w", suffix=".yaml") as file:
    recorded = [{"record": f"dashboard:{number}", "expr": expression} for number, expression in enumerate(drawn)]
    yaml.safe_dump({"groups": [{"name": "dashboard", "rules": recorded}]}, file)
    file.flush()
    promtool("check", "rules", file.name)

text = (ROOT / "docs/reference/jmx.md").read_text()
metrics = (ROOT / "docs/reference/metrics.md").read_text()
# Rows of the table of metrics begin with the metric's name. Histograms have these suffixes in Prometheus.
known = set(re.findall(r"^\| `((?:ottla|process)_\w+)", metrics, re.M))
known |= {f"{name}_{part}" for name in known for part in ("bucket", "sum", "count")}
known |= {rule["record"] for rule in rules if "record" in rule} | {"up"}
for expression in drawn + [rule["expr"] for rule in rules]:
    bare = re.sub(r'"[^"]*"', "", expression)
    for name in re.findall(r"\b(?:ottla|process)[_:][\w:]+", bare):
        if name not in known:
            sys.exit(f"{name} is used in deploy/monitoring, and docs/reference/metrics.md does not list it")
for name in re.findall(r"\b(?:ottla|process)[_:][\w:]+", text):
    if name not in known:
        sys.exit(f"{name} is named in docs/reference/jmx.md, and docs/reference/metrics.md does not list it")
fired = {test["alertname"] for test in tests if test.get("exp_alerts")}
for alert in annotations:
    if alert not in fired:
        sys.exit(f"{alert}: no story of alerts.test.yaml shows that it fires")
