"""A namespace of the cluster that `run` starts, and the commands that users run in one."""

import json
import socket
import subprocess
import time
import uuid
from contextlib import suppress
from functools import partial
from pathlib import Path

DEPLOY = Path(__file__).parents[2] / "deploy"
CHART = DEPLOY / "helm/ottla"
EXAMPLES = CHART / "examples"
WAIT_MAX_SECONDS = 240
# All tests share the nodes' processors. Without the pause, only the probe holds an update back.
SMALL = (
    "brokers.resources.requests.cpu=200m",
    "coordinators.resources.requests.cpu=200m",
    "minReadySeconds=0",
    "image.tag=latest",
)


class CommandError(Exception):
    pass


def run(*command, text=""):
    done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=WAIT_MAX_SECONDS, check=False)
    if done.returncode:
        raise CommandError(done.stdout + done.stderr)
    return done.stdout


def until(what, condition):
    deadline = time.monotonic() + WAIT_MAX_SECONDS
    while not (found := condition()):
        assert time.monotonic() < deadline, f"waited in vain for {what}"
        time.sleep(1)
    return found


def listens(host, port):
    try:
        socket.create_connection((host, port), timeout=2).close()
    except OSError:
        return False
    return True


def is_ready(pod):
    return any(status["ready"] for status in pod["status"].get("containerStatuses", []))


class Namespace:
    def __init__(self):
        self.name = f"test-{uuid.uuid4().hex[:8]}"
        labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
        manifest = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self.name, "labels": labels}}
        run("kubectl", "create", "--filename=-", text=json.dumps(manifest))

    def kubectl(self, *arguments, text=""):
        return run("kubectl", "--namespace", self.name, *arguments, text=text)

    def helm(self, *arguments, text=""):
        return run("helm", "--namespace", self.name, *arguments, text=text)

    def items(self, kind):
        return {
            item["metadata"]["name"]: item for item in json.loads(self.kubectl("get", kind, "--output=json"))["items"]
        }

    def ids(self, kind):
        return {name: item["metadata"]["uid"] for name, item in self.items(kind).items()}

    def secret(self, name, entries):
        manifest = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": entries}
        self.kubectl("apply", "--filename=-", text=json.dumps(manifest))

    def install(self, example, *values):
        self._helm("install", (*SMALL, *values), "--values", EXAMPLES / example)

    def upgrade(self, *values):
        self._helm("upgrade", values, "--reuse-values")

    def _helm(self, command, values, *arguments):
        self.helm(command, "ottla", CHART, *arguments, *(f"--set={value}" for value in values))
        self.await_rollout()

    def await_rollout(self):
        for name in self.items("statefulsets"):
            self.kubectl("rollout", "status", "statefulset", name)
            until(f"the DNS to have just the pods of {name}", partial(self._has_settled, name))
        for name in self.items("deployments"):
            self.kubectl("rollout", "status", "deployment", name)
        for name, pod in self.items("pods").items():
            assert pod["status"]["containerStatuses"][0]["restartCount"] == 0, f"{name} has crashed"

    def _has_settled(self, name):
        wanted = self.items("statefulsets")[name]
        revision, pods = wanted["status"]["updateRevision"], self.items("pods").values()
        addresses = {
            pod["status"]["podIP"]
            for pod in pods
            if pod["metadata"]["labels"].get("controller-revision-hash") == revision and is_ready(pod)
        }
        with suppress(OSError):
            found = set(socket.gethostbyname_ex(f"{name}.{self.name}.svc")[2])
            return found == addresses and len(found) == wanted["spec"]["replicas"]

    def report(self):
        print(self.kubectl("get", "pods,events"))
        for name in self.items("pods"):
            # One that has not started has no log.
            with suppress(CommandError):
                print(self.kubectl("logs", name, "--prefix", "--tail=25"))
