"""Hosts on a private network: each is a network namespace with a firewall, connected to one bridge."""

import contextlib
import fcntl
import os
import queue
import struct
import subprocess
import threading
import time
from pathlib import Path

SUBNET = "10.77.0"
# From linux/if_tun.h.
TUNSETIFF, IFF_TAP, IFF_NO_PI = 0x400454CA, 0x0002, 0x1000


def run(*words: str, script: str = "") -> str:
    return subprocess.run(words, input=script, text=True, check=True, stdout=subprocess.PIPE).stdout


def create_bridge() -> None:
    """The clients run in the namespace of the bridge, so no fault affects their connections."""
    assert not run("ip", "route"), "a case must run in a new network namespace"
    # Without a fixed MAC address, a bridge changes its address when ports are added.
    run("ip", "link", "add", "switch", "up", "address", "02:00:00:00:00:fe", "type", "bridge")
    run("ip", "address", "add", f"{SUBNET}.254/24", "dev", "switch")


class Host:
    def __init__(self, number: int, directory: Path, round_trip_s: float) -> None:
        self.ip = f"{SUBNET}.{number}"
        namespace, bridge_port = directory / "namespace", f"host{number}"
        namespace.touch()
        run("unshare", f"--net={namespace}", "true")
        self.command_prefix = ("nsenter", f"--net={namespace}")
        if round_trip_s:
            inner, outer = open_tap("eth0"), open_tap(bridge_port)
            forward_with_delay(inner, outer, round_trip_s / 2)
            forward_with_delay(outer, inner, round_trip_s / 2)
        else:
            run("ip", "link", "add", bridge_port, "type", "veth", "peer", "name", "eth0")
        run("ip", "link", "set", bridge_port, "master", "switch", "up")
        run("ip", "link", "set", "eth0", "netns", str(namespace))
        script = f"address add {self.ip}/24 dev eth0\nlink set eth0 up\nlink set lo up\n"
        run(*self.command_prefix, "ip", "-batch", "-", script=script)
        self.nft("table ip faults { chain input { type filter hook input priority 0; }; }")

    def nft(self, script: str) -> None:
        run(*self.command_prefix, "nft", "--file", "-", script=script)

    def add_rules(self, rules: list[str]) -> None:
        """The rules apply to incoming packets, so that the sender gets no error for a dropped packet."""
        self.nft("".join(f"add rule ip faults input {rule}\n" for rule in rules))

    def remove_rules(self) -> None:
        self.nft("flush chain ip faults input")

    def source_ports(self, ip: str, port: int) -> list[int]:
        """The local ports of the established connections to this address."""
        lines = run(*self.command_prefix, "ss", "-Htn", "state", "established", "dst", f"{ip}:{port}").splitlines()
        return [int(line.split()[2].rpartition(":")[2]) for line in lines]


def open_tap(name: str) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TAP | IFF_NO_PI))
    return device


def forward_with_delay(source: int, target: int, delay_s: float) -> None:
    """Copies frames from one TAP device to another. Kernels of small virtual machines often lack netem."""
    frames: queue.Queue[tuple[float, bytes]] = queue.Queue(maxsize=10_000)

    def receive() -> None:
        while frame := os.read(source, 65_536):
            frames.put((time.monotonic() + delay_s, frame))

    def send() -> None:
        while True:
            due, frame = frames.get()
            time.sleep(max(0, due - time.monotonic()))
            # The target rejects frames until it is up.
            with contextlib.suppress(OSError):
                os.write(target, frame)

    for work in receive, send:
        threading.Thread(target=work, daemon=True).start()
