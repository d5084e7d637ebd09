"""What the API server says to the chart. rendered.py has the tests that need none."""

import json
import re

import pytest
from namespace import CHART, DEPLOY, EXAMPLES, Namespace, run

DRY_RUN = ("apply", "--dry-run=server", "--validate=strict", "--warnings-as-errors", "--output=json")


@pytest.fixture(scope="module")
def namespace():
    return Namespace()


def render(values, *arguments):
    return run("helm", "template", "ottla", CHART, *arguments, "--values=-", text=json.dumps(values))


def accepted(namespace, manifests):
    items = json.loads(namespace.kubectl(*DRY_RUN, "--filename=-", text=manifests))["items"]
    return {(item["kind"], item["metadata"]["name"]): item.get("spec") for item in items}


@pytest.mark.parametrize("file", [CHART / "values.yaml", *sorted(EXAMPLES.iterdir())], ids=lambda file: file.stem)
def test_each_variant_is_accepted_and_grows_without_a_change_of_its_pods(namespace, file):
    def pods(values):
        objects = accepted(namespace, render(values, "--values", file))
        return [spec["template"] for (kind, _), spec in objects.items() if kind == "StatefulSet"]

    assert pods({})
    assert pods({"brokers": {"replicas": 3}}) == pods({"brokers": {"replicas": 12}})


def test_the_plain_manifests_are_accepted(namespace):
    assert len(json.loads(namespace.kubectl(*DRY_RUN, "--filename", DEPLOY / "kubernetes"))["items"]) == 6


def test_the_rules_are_all_alerts_and_the_monitor_scrapes_each_pod_once(namespace):
    objects = accepted(namespace, render({}, "--values", EXAMPLES / "dedicated.yaml"))
    alerts = [
        rule["alert"]
        for group in objects["PrometheusRule", "ottla-alerts"]["groups"]
        for rule in group["rules"]
        if "alert" in rule
    ]
    assert alerts == re.findall(r"alert: (\w+)", (DEPLOY / "monitoring/alerts.yaml").read_text())
    scraped = [
        name
        for endpoint in objects["ServiceMonitor", "ottla-metrics"]["endpoints"]
        for (kind, name), spec in objects.items()
        if kind == "Service" and spec["selector"]["app.kubernetes.io/component"] == endpoint["relabelings"][0]["regex"]
        for port in spec["ports"]
        if port["name"] == endpoint["port"]
    ]
    assert scraped == ["ottla-broker", "ottla-coordinator"]


@pytest.mark.parametrize(
    ("scheme", "name"), [("s3", "AWS_ENDPOINT_URL"), ("gs", "GOOGLE_BASE_URL"), ("az", "AZURE_STORAGE_ENDPOINT")]
)
def test_the_endpoint_of_a_bucket_is_in_the_variable_of_its_service(namespace, scheme, name):
    values = {"tieredStorage": {"url": f"{scheme}://bucket/ottla", "endpoint": "https://store.test"}}
    pod = accepted(namespace, render(values))["StatefulSet", "ottla-broker"]["template"]["spec"]
    assert {"name": name, "value": "https://store.test"} in pod["containers"][0]["env"]


def test_settings_and_parts_of_pods_arrive_as_they_are_written(namespace):
    settings = {
        "a.b_c-d": 604800000,
        "off": False,
        "zero": 0,
        "list": ["x", "y"],
        "text": '$(HOME): "a"\n#',
        "min.insync.replicas": 3,
    }
    parts = {"nodeSelector": {"disk": "true"}, "tolerations": [{"operator": "Exists"}], "serviceAccountName": "bucket"}
    own = {
        "env": [{"name": "KAFKA_OWN", "value": "1"}],
        "volumes": [{"name": "ca"}],
        "volumeMounts": [{"name": "ca", "mountPath": "/ca"}],
    }
    values = {"settings": settings, "brokers": parts | own, "image": {"registry": "example.com/team/", "tag": "1.10"}}
    pod = accepted(namespace, render(values))["StatefulSet", "ottla-broker"]["template"]["spec"]
    [container] = pod["containers"]
    variables = {variable["name"].removeprefix("KAFKA_"): variable.get("value") for variable in container["env"]}
    names = ["A_B__C___D", "OFF", "ZERO", "LIST", "TEXT", "MIN_INSYNC_REPLICAS", "OWN"]
    assert [variables[name] for name in names] == ["604800000", "false", "0", "x,y", '$$(HOME): "a"\n#', "3", "1"]
    assert {key: pod[key] for key in parts} == parts
    assert (container["image"], container["volumeMounts"][-1]["mountPath"]) == (
        "example.com/team/ottla-broker:1.10",
        "/ca",
    )
