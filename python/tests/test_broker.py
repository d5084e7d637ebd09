"""The broker's start and end, as a user of the installed wheel sees them."""

import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient

import ottla

pytest_plugins = ["pytester"]


@pytest.fixture
def temporary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The temporary directory of this process and its children, with an awkward name."""
    directory = tmp_path / "a b,c 'd' $e"
    directory.mkdir()
    monkeypatch.setenv("TMPDIR", str(directory))
    monkeypatch.setattr(tempfile, "tempdir", None)
    return directory


def remains(directory: Path) -> list[Path]:
    """The files in the directory, and the processes that work in it or have it as an argument."""
    found = list(directory.iterdir())
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if f"{directory}/" in os.readlink(process / "cwd") + os.fsdecode((process / "cmdline").read_bytes()):
                found.append(process)
    return found


def wait_until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)


def write(address: str) -> None:
    results = []
    producer = Producer({"bootstrap.servers": address})
    producer.produce("orders", b"pear", on_delivery=lambda error, _: results.append(error))
    producer.flush(30)
    assert results == [None]


def partitions(broker: ottla.Broker) -> dict[str, int]:
    admin = AdminClient({"bootstrap.servers": broker.bootstrap_servers})
    return {name: len(topic.partitions) for name, topic in admin.list_topics(timeout=30).topics.items()}


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_group_reads_a_transaction(ottla_broker: ottla.Broker, protocol: str) -> None:
    address = {"bootstrap.servers": ottla_broker.bootstrap_servers}
    producer = Producer({**address, "transactional.id": "shop"})
    producer.init_transactions(30)
    producer.begin_transaction()
    producer.produce("orders", b"pear")
    producer.commit_transaction(30)
    consumer = Consumer({**address, "group.id": "g", "group.protocol": protocol, "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])
    assert consumer.poll(30).value() == b"pear"
    consumer.close()
    assert partitions(ottla_broker) == {"orders": 1, "__consumer_offsets": 1, "__transaction_state": 1}


def test_the_fixture_has_a_schema_registry(ottla_broker: ottla.Broker) -> None:
    with closing(HTTPConnection(ottla_broker.registry_url.removeprefix("http://"), timeout=30)) as registry:
        headers = {"Content-Type": "application/json"}
        registry.request("POST", "/subjects/orders-value/versions", json.dumps({"schema": '"string"'}), headers)
        assert json.load(registry.getresponse())["id"] == 1


@pytest.mark.parametrize("ottla_settings", [{"num.partitions": 3, "log.cleanup.policy": ["delete"]}])
def test_the_fixture_takes_settings(ottla_broker: ottla.Broker) -> None:
    write(ottla_broker.bootstrap_servers)
    assert partitions(ottla_broker) == {"orders": 3}


def test_variables_and_files_of_the_developer_have_no_effect(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "server.properties").write_text("num.partitions=5\n")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("KAFKA_NUM_PARTITIONS", "7")
    monkeypatch.setenv("KAFKA_OTTLA_CREATE_TOPICS", "foreign:1:1")
    monkeypatch.setenv("RUST_LOG", "off")
    monkeypatch.setenv("PATH", str(tmp_path))
    with ottla.Broker() as broker:
        write(broker.bootstrap_servers)
        assert partitions(broker) == {"orders": 1}
        assert "ready" in broker.log()
    assert os.listdir(tmp_path) == ["server.properties"]


def test_brokers_that_start_together_are_separate_and_outlive_their_threads(temporary: Path) -> None:
    with ThreadPoolExecutor(8) as pool:
        brokers = list(pool.map(lambda _: ottla.Broker(), range(8)))
    write(brokers[0].bootstrap_servers)
    assert [partitions(broker) for broker in brokers] == [{"orders": 1}] + [{}] * 7
    for broker in brokers:
        broker.stop()
    assert remains(temporary) == []


def test_a_stop_leaves_only_the_log(temporary: Path) -> None:
    descriptors = os.listdir("/proc/self/fd")
    with ottla.Broker() as broker:
        assert len(remains(temporary)) == 3, "the directory, the broker and its watchdog"
    assert remains(temporary) == []
    assert len(os.listdir("/proc/self/fd")) <= len(descriptors)
    broker.stop()
    assert "ottla-broker starts" in broker.log()


@pytest.mark.parametrize(
    ("arguments", "error", "text"),
    [
        ({"settings": {"num.partitions": "many"}}, ottla.StartError, "(?s)ended with status.*not a whole number"),
        ({"timeout": 0}, ottla.StartError, "not ready after 0 s"),
        ({"settings": {"log.dirs": "mine"}}, ValueError, "sets log.dirs itself"),
    ],
)
def test_a_failed_start_says_why_and_leaves_nothing(
    temporary: Path, arguments: dict[str, object], error: type[Exception], text: str
) -> None:
    with pytest.raises(error, match=text):
        ottla.Broker(**arguments)
    assert remains(temporary) == []


def test_a_cluster_outlasts_the_end_of_a_node_and_leaves_nothing(temporary: Path) -> None:
    with ottla.Cluster() as cluster:
        write(cluster.bootstrap_servers)
        assert cluster.move_leader("orders", 0)
        with cluster.fault("error", "NOT_ENOUGH_REPLICAS", api="produce", times=2) as fault:
            cluster.kill_node(1)
            write(cluster.bootstrap_servers)
        assert fault.hits == 2
        assert "SIGTERM" not in cluster.log()
        cluster.start_node(1)
        cluster.stop_node(2)
        assert "SIGTERM" in cluster.log()
        write(cluster.bootstrap_servers)
        with pytest.raises(ValueError, match="there is no node 0"):
            cluster.kill_node(0)
    assert remains(temporary) == []


def test_nodes_that_were_started_again_end_with_their_owner(temporary: Path) -> None:
    code = "import os, ottla; c = ottla.Cluster(); c.kill_node(1); c.start_node(1); os.kill(os.getpid(), 9)"
    assert subprocess.run([sys.executable, "-c", code]).returncode == -signal.SIGKILL
    wait_until(lambda: not remains(temporary))


def test_a_broker_that_is_never_stopped_ends_with_python(temporary: Path) -> None:
    ended = subprocess.run([sys.executable, "-Xdev", "-c", "import ottla; ottla.Broker()"], capture_output=True)
    assert (ended.returncode, ended.stderr, remains(temporary)) == (0, b"", [])


def test_nothing_remains_when_the_process_group_of_pytest_is_killed(temporary: Path, tmp_path: Path) -> None:
    test = "import sys\ndef test(ottla_broker):\n    print('running', file=sys.stderr, flush=True)\n    input()\n"
    (tmp_path / "test_waits.py").write_text(test)
    command = [sys.executable, "-m", "pytest", "-s", "test_waits.py"]
    pipes = {"stdin": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(command, cwd=tmp_path, start_new_session=True, **pipes) as owner:
        assert owner.stderr.readline() == b"running\n"
        assert remains(temporary)
        os.killpg(owner.pid, signal.SIGKILL)
    wait_until(lambda: not remains(temporary))


def test_forked_children_neither_stop_the_broker_nor_keep_it(temporary: Path) -> None:
    code = """if True:
        import os, sys, ottla
        broker = ottla.Broker()
        if os.fork() == 0:
            sys.exit()
        os.wait()
        if os.fork() == 0:
            print(broker.bootstrap_servers, flush=True)
        sys.stdin.read()
    """
    with subprocess.Popen([sys.executable, "-c", code], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as owner:
        write(owner.stdout.readline().decode().strip())
        owner.kill()
        wait_until(lambda: not remains(temporary))


def test_only_a_failed_test_shows_the_log(pytester: pytest.Pytester) -> None:
    pytester.makepyfile("def test_good(ottla_broker): pass\ndef test_bad(ottla_broker): assert False")
    result = pytester.runpytest_subprocess()
    result.assert_outcomes(passed=1, failed=1)
    assert result.stdout.str().count("ottla-broker starts") == 1
