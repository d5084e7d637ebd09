"""The pytest plugin. Only pytest imports it, so the package does not depend on pytest."""

from collections.abc import Iterator, Mapping

import pytest

from ottla import Broker


@pytest.fixture
def ottla_settings() -> Mapping[str, object]:
    """The settings of `ottla_broker`, with Kafka's names. Override or parametrize this fixture to set some."""
    return {}


@pytest.fixture
def ottla_broker(request: pytest.FixtureRequest, ottla_settings: Mapping[str, object]) -> Iterator[Broker]:
    """An empty Kafka-compatible broker for this test alone. Clients connect to its `bootstrap_servers`."""
    with Broker(ottla_settings) as broker:
        yield broker
    # pytest shows it if the test has failed.
    request.node.add_report_section("teardown", "ottla-broker", broker.log())
