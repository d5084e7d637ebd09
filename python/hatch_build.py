"""Adds the programs in the directory $OTTLA_STATIC to the wheel as scripts, and tags it for their processor."""

import os
import struct
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

PROGRAMS = ("ottla", "ottla-broker", "ottla-coordinator")
ELF_64_LITTLE_ENDIAN = b"\x7fELF\x02\x01"
ELF_MACHINES = {62: "x86_64", 183: "aarch64"}
PT_INTERP = 3
# Static programs need no C library, so they suit systems with glibc and with musl.
PLATFORMS = ("manylinux2014", "manylinux_2_17", "musllinux_1_1")


class ProgramsHook(BuildHookInterface):  # type: ignore[type-arg]
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        directory = os.environ.get("OTTLA_STATIC")
        if not directory:
            raise ValueError("OTTLA_STATIC names no directory with the programs: build the wheel with `make dist`")
        programs = [Path(directory, name) for name in PROGRAMS]
        machine, *others = {static_machine(program) for program in programs}
        if others:
            raise ValueError(f"the programs in {directory} are for different processors")
        build_data["shared_scripts"] = {str(program): program.name for program in programs}
        build_data["pure_python"] = False
        build_data["tag"] = "py3-none-" + ".".join(f"{platform}_{machine}" for platform in PLATFORMS)


def static_machine(program: Path) -> str:
    """The processor of a program. Refuses one that needs a dynamic loader, for which the tags would be wrong."""
    elf = program.read_bytes()
    machine = ELF_MACHINES.get(int.from_bytes(elf[18:20], "little"))
    if not elf.startswith(ELF_64_LITTLE_ENDIAN) or machine is None:
        raise ValueError(f"{program} is not a Linux program for {' or '.join(ELF_MACHINES.values())}")
    (table,) = struct.unpack_from("<Q", elf, 32)
    size, count = struct.unpack_from("<HH", elf, 54)
    if any(struct.unpack_from("<I", elf, table + index * size) == (PT_INTERP,) for index in range(count)):
        raise ValueError(f"{program} is linked dynamically: build it with scripts/build/static")
    return machine
