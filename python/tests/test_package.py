"""What the installed wheel contains."""

import importlib.metadata
import os
import subprocess
import sys
from pathlib import Path

import pytest

import ottla


@pytest.mark.parametrize("name", ["ottla", "ottla-broker", "ottla-coordinator"])
def test_the_programs_have_the_version_of_the_package(name: str) -> None:
    program = ottla.find_program(name)
    assert program.parent == Path(sys.prefix, "bin")
    assert subprocess.check_output([program, "--version"], text=True).split() == [
        name,
        importlib.metadata.version("ottla"),
    ]


def test_the_package_is_typed_and_needs_nothing() -> None:
    assert Path(ottla.__file__).with_name("py.typed").exists()
    assert importlib.metadata.requires("ottla") is None
    tags = importlib.metadata.distribution("ottla").read_text("WHEEL")
    for platform in ["manylinux_2_17", "musllinux_1_1"]:
        assert f"Tag: py3-none-{platform}_{os.uname().machine}\n" in tags


def test_an_installation_in_a_plain_directory_uses_its_own_programs(tmp_path: Path) -> None:
    install = ["install", "--quiet", "--no-index", "--target", tmp_path, os.environ["OTTLA_WHEEL"]]
    subprocess.run([sys.executable, "-m", "pip", *install], check=True)
    # -S hides every other package, pytest too.
    code = "import ottla; ottla.Broker(); print(ottla.find_program('ottla-broker'))"
    found = subprocess.check_output([sys.executable, "-S", "-c", code], cwd=tmp_path, text=True)
    assert found == f"{tmp_path}/bin/ottla-broker\n"
