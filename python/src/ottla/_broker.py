"""A broker process that lives no longer than its owner."""

from __future__ import annotations

import atexit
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

# Groups form without waiting, and an internal topic is a single log.
TEST_SETTINGS = {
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
WATCHDOG = 'read -r pid; read -r _; [ -z "$pid" ] || kill -9 "$pid"; rm -rf "$1" || { sleep 1; rm -rf "$1"; }'
# The process itself tells the watchdog its id, so that there is no moment in which it runs unwatched.
LAUNCHER = 'echo $$ && exec "$@" >&2'

_watchdog_inputs: weakref.WeakSet[IO[bytes]] = weakref.WeakSet()


class StartError(RuntimeError):
    """The broker has ended at its start, or was not ready in time. The message contains its log."""


class Broker:
    """A running broker on a free port of 127.0.0.1, with its data in a temporary directory.

    The process and its data are removed by `stop`, at the end of a `with` block, and at the latest when this Python
    process ends, even by SIGKILL.
    """

    def __init__(self, settings: Mapping[str, object] | None = None, *, timeout: float = 30.0) -> None:
        """Starts the broker, and waits up to `timeout` seconds until it is ready.

        `settings` have Kafka's names, such as `{"num.partitions": 3}`; paths in them must be absolute. Environment
        variables have no effect on the broker.

        Raises StartError, and ValueError for `listeners`, `log.dirs` and `ottla.http.listener`, which this class sets.
        """
        settings = settings or {}
        program = find_program("ottla-broker")
        self._owner = os.getpid()
        self._last_log = ""
        with ExitStack() as cleanup:
            self._port = _reserve_port(cleanup)
            http_port = _reserve_port(cleanup)
            own = {
                "listeners": f"PLAINTEXT://{HOST}:{self._port}",
                "ottla.http.listener": f"{HOST}:{http_port}",
                # Relative, since a comma in the temporary directory's path would make it a list.
                "log.dirs": "data",
            }
            if taken := sorted(own.keys() & settings.keys()):
                raise ValueError(f"ottla.Broker sets {' and '.join(taken)} itself: remove it from the settings")
            self._registry = _text(settings.get(REGISTRY_LISTENER, f"{HOST}:0"))
            if self._registry.endswith(":0"):
                self._registry = own[REGISTRY_LISTENER] = f"{HOST}:{_reserve_port(cleanup)}"
            command = [str(program)]
            for key, value in {**TEST_SETTINGS, **settings, **own}.items():
                command.append(f"--override={key}={_text(value)}")

            directory = Path(tempfile.mkdtemp(prefix="ottla-")).absolute()
            cleanup.callback(shutil.rmtree, directory, ignore_errors=True)
            watchdog_input = _start_watchdog(cleanup, directory)
            # Again, to remove it before the watchdog is dismissed.
            cleanup.callback(shutil.rmtree, directory, ignore_errors=True)
            self._log_path = directory / "broker.log"
            with self._log_path.open("wb") as log:
                process = subprocess.Popen(
                    ["/bin/sh", "-c", LAUNCHER, "ottla-broker", *command],
                    stdin=subprocess.DEVNULL,
                    stdout=watchdog_input,
                    stderr=log,
                    cwd=directory,
                    env={},
                    # Ctrl-C in a debugger is not meant for the broker.
                    start_new_session=True,
                )
            cleanup.callback(self.log)  # Keeps the log beyond its file.
            cleanup.callback(_kill, process)
            self._wait_until_ready(process, http_port, timeout)
            self._cleanup = cleanup.pop_all()
        # Also keeps the broker running if the caller keeps only its address.
        atexit.register(self.stop)

    @property
    def bootstrap_servers(self) -> str:
        """The address for clients, as `127.0.0.1:PORT`."""
        return f"{HOST}:{self._port}"

    @property
    def registry_url(self) -> str:
        """The schema registry, as `http://127.0.0.1:PORT` unless the settings have another address."""
        return f"http://{self._registry}"

    def log(self) -> str:
        """What the broker has logged so far. Also works after `stop`."""
        with suppress(FileNotFoundError):
            self._last_log = self._log_path.read_text(encoding="utf-8", errors="replace")
        return self._last_log

    def stop(self) -> None:
        """Ends the broker and deletes its data. Further calls do nothing."""
        # A forked child must leave its parent's broker alone.
        if os.getpid() == self._owner:
            atexit.unregister(self.stop)
            self._cleanup.close()

    def __enter__(self) -> Broker:
        return self

    def __exit__(self, *exception: object) -> None:
        self.stop()

    def __repr__(self) -> str:
        return f"<ottla.Broker {self.bootstrap_servers}>"

    def _wait_until_ready(self, process: subprocess.Popen[bytes], http_port: int, timeout: float) -> None:
        deadline = time.monotonic() + timeout
        while (seconds_left := deadline - time.monotonic()) > 0:
            if _is_ready(http_port, seconds_left):
                return
            if process.poll() is not None:
                raise StartError(f"ottla-broker ended with status {process.returncode}. Its log:\n{self.log()}")
            time.sleep(POLL_SECONDS)
        raise StartError(f"ottla-broker was not ready after {timeout:g} s. Its log:\n{self.log()}")


def _text(value: object) -> str:
    if isinstance(value, (list, tuple)):
        return ",".join(map(_text, value))
    return str(value).lower() if isinstance(value, bool) else str(value)


def _reserve_port(cleanup: ExitStack) -> int:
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
