"""A broker process that lives no longer than its owner, with the ports and the directory that outlast its restarts."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import tempfile
import time
import weakref
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import IO

from ottla._programs import find_program

HOST = "127.0.0.1"
POLL_SECONDS = 0.001
REGISTRY_LISTENER = "ottla.registry.listener"

# Faults are on, groups form without waiting, and an internal topic is a single log.
TEST_SETTINGS = {
    "ottla.faults.enable": True,
    "group.initial.rebalance.delay.ms": 0,
    "group.streams.initial.rebalance.delay.ms": 0,
    **{f"group.{kind}.assignment.interval.ms": 0 for kind in ("consumer", "share", "streams")},
    **{f"group.{kind}.heartbeat.interval.ms": 500 for kind in ("consumer", "share", "streams")},
    **{f"group.{kind}.min.heartbeat.interval.ms": 1 for kind in ("consumer", "share", "streams")},
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
    "share.coordinator.state.topic.num.partitions": 1,
}

# Cleans up after an owner that cannot, as after SIGKILL: its input ends when the owner does. PR_SET_PDEATHSIG would
# leave the directory, and fires when the thread ends that started the broker. A dying broker may still add a file.
# The last line of the input is the id of the process, or empty while none runs.
WATCHDOG = """while read -r line; do pid=$line; done
[ -z "$pid" ] || kill -9 "$pid"; rm -rf "$1" || { sleep 1; rm -rf "$1"; }"""
# The process itself tells the watchdog its id, so that there is no moment in which it runs unwatched.
LAUNCHER = 'echo $$ && exec "$@" >&2'

_watchdog_inputs: weakref.WeakSet[IO[bytes]] = weakref.WeakSet()


class StartError(RuntimeError):
    """The broker has ended at its start, or was not ready in time. The message contains its log."""


class Node:
    """A node that is not running yet. `cleanup` ends it and removes its data.

    `own` are further settings that the user may not have. Raises ValueError if `settings` do.
    """

    def __init__(
        self,
        cleanup: ExitStack,
        settings: Mapping[str, object],
        own: Mapping[str, object],
        controller_port: int | None = None,
    ) -> None:
        program = find_program("ottla-broker")
        self.address = f"{HOST}:{reserve_port(cleanup)}"
        self.http_port = reserve_port(cleanup)
        controller = f",CONTROLLER://{HOST}:{controller_port}" if controller_port else ""
        own = {
            **own,
            "listeners": f"PLAINTEXT://{self.address}{controller}",
            "ottla.http.listener": f"{HOST}:{self.http_port}",
            # Relative, since a comma in the temporary directory's path would make it a list.
            "log.dirs": "data",
        }
        if taken := sorted(own.keys() & settings.keys()):
            raise ValueError(f"ottla sets {' and '.join(taken)} itself: remove it from the settings")
        registry = _text(settings.get(REGISTRY_LISTENER, f"{HOST}:0"))
        if registry.endswith(":0"):
            registry = f"{HOST}:{reserve_port(cleanup)}"
        self.registry_url = f"http://{registry}"
        self._command = [str(program)]
        for key, value in {**TEST_SETTINGS, **settings, **own, REGISTRY_LISTENER: registry}.items():
            self._command.append(f"--override={key}={_text(value)}")

        self._directory = Path(tempfile.mkdtemp(prefix="ottla-")).absolute()
        cleanup.callback(shutil.rmtree, self._directory, ignore_errors=True)
        self._watchdog_input = _start_watchdog(cleanup, self._directory)
        # Again, to remove it before the watchdog is dismissed.
        cleanup.callback(shutil.rmtree, self._directory, ignore_errors=True)
        self._log_path = self._directory / "broker.log"
        self._last_log = ""
        self._process: subprocess.Popen[bytes] | None = None
        cleanup.callback(self.log)  # Keeps the log beyond its file.
        cleanup.callback(self.kill)

    def is_running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def spawn(self) -> None:
        """Begins the start, unless the node is running."""
        if self.is_running():
            return
        with self._log_path.open("ab") as log:
            self._process = subprocess.Popen(
                ["/bin/sh", "-c", LAUNCHER, "ottla-broker", *self._command],
                stdin=subprocess.DEVNULL,
                stdout=self._watchdog_input,
                stderr=log,
                cwd=self._directory,
                env={},
                # Ctrl-C in a debugger is not meant for the broker.
                start_new_session=True,
            )

    def wait_until_ready(self, timeout: float) -> None:
        """Waits until the node serves, if it was started."""
        if self._process is None:
            return
        deadline = time.monotonic() + timeout
        while (seconds_left := deadline - time.monotonic()) > 0:
            if _is_ready(self.http_port, seconds_left):
                return
            if (status := self._process.poll()) is not None:
                self.kill()
                raise StartError(f"ottla-broker ended with status {status}. Its log:\n{self.log()}")
            time.sleep(POLL_SECONDS)
        raise StartError(f"ottla-broker was not ready after {timeout:g} s. Its log:\n{self.log()}")

    def stop(self, timeout: float) -> None:
        """SIGTERM, and SIGKILL after `timeout` seconds."""
        if self._process is not None:
            self._process.terminate()
            with suppress(subprocess.TimeoutExpired):
                self._process.wait(timeout)
        self.kill()

    def kill(self) -> None:
        if self._process is not None:
            _kill(self._process)
            self._process = None
            # The id may soon be that of another process. A watchdog that has ended needs no word.
            with suppress(BrokenPipeError):
                self._watchdog_input.write(b"\n")

    def log(self) -> str:
        with suppress(FileNotFoundError):
            self._last_log = self._log_path.read_text(encoding="utf-8", errors="replace")
        return self._last_log


def _text(value: object) -> str:
    if isinstance(value, (list, tuple)):
        return ",".join(map(_text, value))
    return str(value).lower() if isinstance(value, bool) else str(value)


def reserve_port(cleanup: ExitStack) -> int:
    """Linux gives a bound port to nobody who asks for a free one, but lets the broker bind it: both sockets have
    SO_REUSEADDR, and this one never listens."""
    reservation = cleanup.enter_context(socket.socket())
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind((HOST, 0))
    return int(reservation.getsockname()[1])


def _start_watchdog(cleanup: ExitStack, directory: Path) -> IO[bytes]:
    watchdog = subprocess.Popen(
        ["/bin/sh", "-c", WATCHDOG, "ottla-watchdog", directory],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        bufsize=0,
        env={"PATH": os.pathsep.join([os.defpath, *os.get_exec_path()])},
        # It must survive a signal to the owner's whole process group.
        start_new_session=True,
    )
    assert watchdog.stdin is not None
    _watchdog_inputs.add(cleanup.enter_context(watchdog.stdin))
    cleanup.callback(_kill, watchdog)
    return watchdog.stdin


def _is_ready(http_port: int, timeout: float) -> bool:
    # Not urllib, which obeys http_proxy.
    try:
        with socket.socket() as connection:
            connection.settimeout(timeout)
            connection.connect((HOST, http_port))
            connection.sendall(b"GET /readyz HTTP/1.0\r\n\r\n")
            with connection.makefile("rb") as response:
                return response.readline().split()[1:2] == [b"200"]
    except OSError:
        return False


def _kill(process: subprocess.Popen[bytes]) -> None:
    process.kill()
    process.wait()


def _close_watchdog_inputs() -> None:
    """A forked child would keep them open beyond the owner's end."""
    for watchdog_input in _watchdog_inputs:
        watchdog_input.close()


os.register_at_fork(after_in_child=_close_watchdog_inputs)
