"""transcripts.py PROGRAMS PAGE...: runs the commands in the `console` blocks of pages, and compares their output.

Each page gets a new broker from the directory PROGRAMS. A command starts with `$ `, and continues after a trailing
backslash or through a here-document. One that ends with `&` keeps running: as on a terminal, what it prints later is
shown after a later command.
"""

import difflib
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path

TIMEOUT_SECONDS = 60
POLL_SECONDS = 0.2
BLOCK = re.compile(r"^```console\n(.*?)^```$", re.MULTILINE | re.DOTALL)
COMMAND = re.compile(r"^\$ (.*<<'END'\n(?:.*\n)*?END|(?:.*\\\n)*.*)\n", re.MULTILINE)
# The only value that differs between runs.
TRANSACTION_AGE = re.compile(r"(?<=has been open for )\d+ (s|min)")
# This command changes nothing, and a finding appears only after a while. It is polled; all others run once.
POLLED = "ottla group why "


class Job:
    """A shell command, which `cleanup` ends with all its processes."""

    def __init__(self, cleanup: ExitStack, command: str, environment: dict[str, str]) -> None:
        self.command = command
        self._output = cleanup.enter_context(tempfile.TemporaryFile())  # noqa: SIM115
        self._position = 0
        self.process = subprocess.Popen(
            ["bash", "-o", "pipefail", "-c", command],
            stdin=subprocess.DEVNULL,
            stdout=self._output,
            stderr=self._output,
            env=environment,
            start_new_session=True,
        )
        cleanup.callback(self._kill)

    def new_output(self) -> str:
        data = os.pread(self._output.fileno(), 1 << 20, self._position)
        self._position += len(data)
        return data.decode(errors="replace")

    def assert_not_failed(self) -> None:
        if status := self.process.poll():
            sys.exit(f"$ {self.command}\n{self.new_output()}The command failed with exit code {status}.")

    def _kill(self) -> None:
        if self.process.poll() is None:
            with suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()


class Terminal:
    """Runs commands against a broker of its own, which has the settings of `make run` on free ports."""

    def __init__(self, cleanup: ExitStack, programs: Path) -> None:
        self._cleanup = cleanup
        self._background: list[Job] = []
        # Nobody else is given a bound port, but the broker can listen on it, since both sockets have SO_REUSEADDR.
        reservation = cleanup.enter_context(socket.socket())
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind(("127.0.0.1", 0))
        self._address = f"127.0.0.1:{reservation.getsockname()[1]}"
        # Without the user's variables and configuration files, which could name another cluster.
        home = cleanup.enter_context(tempfile.TemporaryDirectory(prefix="ottla-transcripts-"))
        self._environment = {"HOME": home, "PATH": f"{programs}:{os.environ['PATH']}"}
        # Otherwise the AWS library in a query engine may ask the instance metadata service.
        self._environment["AWS_EC2_METADATA_DISABLED"] = "true"
        self.broker = self._start(
            "cd && exec ottla-broker --override listeners=PLAINTEXT://127.0.0.1:9092"
            " --override ottla.http.listener=127.0.0.1:0 --override ottla.registry.listener=127.0.0.1:0"
        )
        self._environment["OTTLA_BOOTSTRAP"] = self._address

    def run(self, command: str) -> str:
        if command.endswith("&"):
            self._background.append(self._start(command.removesuffix("&")))
            return ""
        job = self._start(command)
        job.process.wait(TIMEOUT_SECONDS)
        job.assert_not_failed()
        return job.new_output()

    def expect(self, command: str, shown: str) -> None:
        own, later = self.run(command), ""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        is_polled = command.startswith(POLLED)
        while True:
            for job in self._background:
                job.assert_not_failed()
                later += job.new_output()
            expected, actual = (TRANSACTION_AGE.sub("AGE", text) for text in (shown, own + later))
            if actual == expected:
                return
            may_follow = is_polled or (self._background and expected.startswith(actual))
            if not may_follow or time.monotonic() > deadline:
                diff = difflib.unified_diff(expected.splitlines(True), actual.splitlines(True), "shown", "printed")
                sys.exit(f"$ {command}\n{''.join(diff)}")
            time.sleep(POLL_SECONDS)
            if is_polled:
                own = self.run(command)

    def _start(self, command: str) -> Job:
        return Job(self._cleanup, command.replace("127.0.0.1:9092", self._address), self._environment)


def examples_of(page: Path) -> list[tuple[str, str]]:
    """Each command of the page, with the output that is shown for it."""
    examples: list[tuple[str, str]] = []
    for block in BLOCK.findall(page.read_text("utf-8")):
        before, *parts = COMMAND.split(block)
        if before:
            sys.exit(f"{page}: a console block must start with a command, not with:\n{before}")
        examples += zip(parts[::2], parts[1::2], strict=True)
    if not examples:
        sys.exit(f"{page} has no commands in console blocks")
    return examples


def check(programs: Path, page: Path) -> None:
    examples = examples_of(page)
    with ExitStack() as cleanup:
        terminal = Terminal(cleanup, programs)
        try:
            terminal.run("ottla health --timeout 50s")
            for command, shown in examples:
                terminal.expect(command, shown)
        except (SystemExit, subprocess.TimeoutExpired) as failure:
            sys.exit(f"The broker's log:\n{terminal.broker.new_output()}\nAn example of {page} failed:\n{failure}")
    print(f"{page}: the output of {len(examples)} commands is as shown")


if __name__ == "__main__":
    if len(sys.argv) < 3 or not all(Path(sys.argv[1], name).is_file() for name in ("ottla", "ottla-broker")):
        sys.exit("usage: transcripts.py PROGRAMS PAGE..., where PROGRAMS contains ottla and ottla-broker")
    # Unwinds as Ctrl-C does, which stops the broker.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    for name in sys.argv[2:]:
        check(Path(sys.argv[1]).absolute(), Path(name))
