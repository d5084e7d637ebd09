import pytest
from namespace import Namespace


@pytest.fixture
def namespace():
    created = Namespace()
    yield created
    # pytest shows it only after a failure.
    created.report()
    created.kubectl("delete", "namespace", created.name, "--wait=false")
