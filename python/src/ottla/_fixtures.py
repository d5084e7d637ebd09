"""The pytest plugin. Only pytest imports it, so the package does not depend on pytest."""

from collections.abc import Iterator, Mapping

import pytest

from ottla import Broker, Cluster


@pytest.fixture
def ottla_settings() -> Mapping[str, object]:
    """The settings of `ottla_broker` and `ottla_cluster`, with Kafka's names. Override or parametrize it."""
    return {}


@pytest.fixture
def ottla_broker(request: pytest.FixtureRequest, ottla_settings: Mapping[str, object]) -> Iterator[Broker]:
    """An empty Kafka-compatible broker for this test alone. Clients connect to its `bootstrap_servers`."""
    with Broker(ottla_settings) as broker:
        yield broker
    # pytest shows it if the test has failed.
    request.node.add_report_section("teardown", "ottla-broker", broker.log())


@pytest.fixture
def ottla_cluster(request: pytest.FixtureRequest, ottla_settings: Mapping[str, object]) -> Iterator[Cluster]:
    """An empty Kafka-compatible cluster of three nodes for this test alone, which it can stop, kill and start."""
    with Cluster(ottla_settings) as cluster:
        yield cluster
    request.node.add_report_section("teardown", "ottla-cluster", cluster.log())
