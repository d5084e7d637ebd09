"""Finds the programs that were installed with this package."""

import sysconfig
from pathlib import Path
from typing import Literal


def find_program(name: Literal["ottla", "ottla-broker", "ottla-coordinator"]) -> Path:
    """The path of one of this package's programs, also if its environment is not activated.

    PATH is not searched, since it may have another version. Raises FileNotFoundError.
    """
    packages = Path(__file__).absolute().parent.parent
    directories = [packages / "bin"]  # pip install --target
    if packages.match("lib*/*/*-packages"):
        directories.append(packages.parents[2] / "bin")  # a virtual environment, --user or --prefix
    directories.append(Path(sysconfig.get_path("scripts")))
    for directory in directories:
        if (directory / name).is_file():
            return directory / name
    searched = ", ".join(dict.fromkeys(map(str, directories)))
    raise FileNotFoundError(f"{name} is in none of {searched}: install the wheel of ottla again")
