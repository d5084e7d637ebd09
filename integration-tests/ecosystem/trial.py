"""The programs, ports and waits of one trial."""

import random
import socket
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
INSTALLED = ROOT / ".venv/ecosystem"
WAIT_S = 240
# As many as scripts/cluster takes for a broker.
PORTS_PER_RANGE = 5


def is_free(port: int) -> bool:
    try:
        socket.create_server(("127.0.0.1", port)).close()
    except OSError:
        return False
    return True


class Trial(ExitStack):
    """Ends what was started for it."""

    def __init__(self, name: str, home: Path) -> None:
        super().__init__()
        self.home, self.installed = home, INSTALLED / name
        self.programs: dict[str, subprocess.Popen[bytes]] = {}
        # Below the ephemeral ports, or a client could take that of a killed broker.
        starts = random.sample(range(30_000, 32_700, PORTS_PER_RANGE), 100)
        self.ports = (start for start in starts if all(map(is_free, range(start, start + PORTS_PER_RANGE))))

    def start(self, name: str, *words: object, **options: Any) -> subprocess.Popen[bytes]:  # noqa: ANN401
        with open(self.home / f"{name}.log", "ab") as log:
            program = subprocess.Popen([str(word) for word in words], cwd=self.home, stdout=log, stderr=log, **options)
        self.programs[name] = program
        self.callback(self.kill, name)
        return program

    def start_java(self, name: str, *words: object, system: str = "", stdin: int = subprocess.DEVNULL) -> None:
        """`system` is the name that `setup` has installed, if it is not the trial's."""
        installed = INSTALLED / system if system else self.installed
        path = f"{installed}/classes:{installed}/lib/*"
        options = ["-Xmx1g", "-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.showDateTime=true"]
        self.start(name, "java", *options, f"-Djava.io.tmpdir={self.home}", "-cp", path, *words, stdin=stdin)

    def kill(self, name: str) -> None:
        if program := self.programs.pop(name, None):
            program.kill()
            program.wait(WAIT_S)

    def until(self, what: str, is_reached: Callable[[], bool]) -> None:
        """Fails at once if a program ends by itself."""
        deadline = time.monotonic() + WAIT_S
        while not is_reached():
            for name, program in self.programs.items():
                assert program.poll() is None, f"{name} has ended with status {program.returncode} before {what}"
            assert time.monotonic() < deadline, f"waited {WAIT_S} s in vain for {what}"
            time.sleep(0.05)
