"""The trials of programs that copy the topic `input`. A program's group has the name of the topic that it writes."""

from confluent_kafka import Producer

from cluster import PARTITIONS, Cluster
from flow import KEYS, Flow, Output
from trial import Trial


def from_input(cluster: Cluster, *outputs: Output) -> Flow:
    cluster.create("input")
    producer = Producer({**cluster.client, "enable.idempotence": True})

    def write(key: int, step: int) -> None:
        producer.produce("input", f"{key} {step}", str(key), key % PARTITIONS)
        producer.poll(0)

    return Flow(cluster, write, *outputs)


def finish_with_commits(flow: Flow) -> str:
    result = flow.finish()
    for output in flow.outputs:
        flow.cluster.wait_for_commits(output.topic, "input", flow.steps * KEYS)
    return result


def counted(value: bytes) -> tuple[int, int]:
    key, step, count = map(int, value.split())
    assert count == step, f"the application has counted {count} records of key {key} before step {step}"
    return key, step


def flink(trial: Trial, cluster: Cluster) -> str:
    flow, checkpoints = from_input(cluster, Output(cluster, "counted", counted)), trial.home / "checkpoints"
    job = ["Count", cluster.bootstrap, checkpoints.as_uri()]
    trial.start_java("flink", *job)
    flow.diagnose()
    flow.kill_each_broker()
    flow.advance("before Flink is killed")
    trial.kill("flink")
    complete = [metadata.parent for metadata in checkpoints.glob("*/chk-*/_metadata")]
    latest = max(complete, key=lambda checkpoint: int(checkpoint.name.removeprefix("chk-")))
    trial.start_java("flink-restored", *job, latest.as_uri())
    flow.advance(f"after the restore of {latest.name}")
    return finish_with_commits(flow)


def spark(trial: Trial, cluster: Cluster) -> str:
    # Spark's sink promises only at least once.
    flow = from_input(cluster, Output(cluster, "copied", may_repeat=True))
    opens = [f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in ("java.nio", "sun.nio.ch")]
    trial.start_java("spark", *opens, "Copy", cluster.bootstrap, trial.home / "checkpoints")
    flow.diagnose()
    flow.kill_each_broker()
    return flow.finish()


def quix(trial: Trial, cluster: Cluster) -> str:
    flow = from_input(cluster, Output(cluster, "counted", counted))
    trial.start("quix", trial.installed / "bin/python", trial.installed / "count.py", cluster.bootstrap)
    flow.diagnose()
    flow.kill_each_broker()
    return finish_with_commits(flow)


def client(trial: Trial, cluster: Cluster, *command: object) -> str:
    modes = ("idempotent", "transactional")
    flow = from_input(cluster, *(Output(cluster, mode) for mode in modes))
    for mode in modes:
        trial.start(mode, *command, cluster.bootstrap, mode)
    flow.kill_each_broker()
    return finish_with_commits(flow)


def sarama(trial: Trial, cluster: Cluster) -> str:
    return client(trial, cluster, trial.installed / "copy")


def kafkajs(trial: Trial, cluster: Cluster) -> str:
    return client(trial, cluster, trial.installed / "node", trial.installed / "copy.mjs")
