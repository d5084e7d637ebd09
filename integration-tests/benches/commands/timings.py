"""Times the commands of the programs in OTTLA_BIN beside kcat, jq, grep and cp, and prints a row for each.

The loads are described in docs/reference/benchmark-method.md.
"""

import argparse
import itertools
import json
import os
import random
import re
import resource
import signal
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

TIMEOUT_S = 600
SCHEMA = Path(__file__).resolve().parent.parent / "tables/order.avsc"
NEW_TOPIC = "ottla topic create new-$TURN -p 4"
NEW_SHARE_GROUP = "ottla config set group s-$TURN share.auto.offset.reset=earliest --yes"
KCAT_ALL = "kcat -C -t orders -c $COUNT"
KCAT_ONE = "kcat -C -t one -c 1"
KCAT_WRITE = "kcat -P -t new-$TURN -X enable.idempotence=true"
SEARCH = 'curl -fsS "$CONSOLE/console/records?topic=orders&'
# A name, an untimed preparation, Ottla's command, and the command that it is compared with.
LOADS = [
    ("produce one record", NEW_TOPIC, "echo a | ottla produce new-$TURN", f"echo a | {KCAT_WRITE}"),
    ("consume one record", "", "ottla consume one", KCAT_ONE),
    ("consume one record, -g", "", "ottla consume one -n 1 -g g-$TURN", "kcat -G g-$TURN -o beginning -c 1 one"),
    ("consume one record, --share", NEW_SHARE_GROUP, "ottla consume one -n 1 --share s-$TURN", KCAT_ONE),
    ("backup of one record", "", "ottla backup out -t one --no-groups", KCAT_ONE),
    ("restore of one record", "", "ottla restore saved -t one --rename one=new-$TURN", KCAT_ONE),
    ("produce", NEW_TOPIC, "ottla produce new-$TURN <values", f"{KCAT_WRITE} <values"),
    ("produce -k", NEW_TOPIC, "ottla produce new-$TURN -k '|' <keyed", f"{KCAT_WRITE} -K '|' <keyed"),
    ("produce --json", NEW_TOPIC, "ottla produce new-$TURN --json <export", f"{KCAT_WRITE} -K '|' <keyed"),
    ("produce --schema", NEW_TOPIC, "ottla produce new-$TURN --schema avro-value <values", "jq -c . values"),
    ("consume", "", "ottla consume orders", KCAT_ALL),
    ("consume -k", "", "ottla consume orders -k '|'", f"{KCAT_ALL} -K '|'"),
    ("consume -o json", "", "ottla consume orders -o json", f"{KCAT_ALL} -J"),
    ("consume -g", "", "ottla consume orders -n $COUNT -g g-$TURN", "kcat -G g-$TURN -o beginning -c $COUNT orders"),
    ("consume --share", NEW_SHARE_GROUP, "ottla consume orders -n $COUNT --share s-$TURN", KCAT_ALL),
    ("consume --to TIME", "", "ottla consume orders --to @$BEGIN", "kcat -C -t orders -e -o e@$BEGIN"),
    ("consume --latest", "", "ottla consume orders --latest", KCAT_ALL),
    ("consume --decode", "", "ottla consume avro --decode", "jq -c . values"),
    ("consume --where", "", "ottla consume orders --where id=7", "jq -c 'select(.id == 7)' values"),
    ("consume --where, Avro", "", "ottla consume avro --where id=7", "jq -c 'select(.id == 7)' values"),
    ("consume --select", "", "ottla consume orders --select id,address.city", "jq -c '{id, c: .address.city}' values"),
    ("backup", "", "ottla backup out -t orders --no-groups", "cp keyed out; sync out"),
    ("restore", "", "ottla restore saved -t orders --rename orders=new-$TURN", "cp keyed out; sync out"),
    ("console, search", "", f'{SEARCH}search=missing"', f"{KCAT_ALL} | grep -vic missing"),
    ("console, condition", "", f'{SEARCH}where=id%3D7"', "jq -c 'select(.id == 7)' values"),
]


def orders(count: int) -> Iterator[str]:
    """JSON values of about 425 bytes."""
    dice = random.Random(1)
    words = [dice.randbytes(3).hex() for _ in range(2000)]
    for n in range(count):
        order = {
            "id": n,
            "customer": dice.randbytes(16).hex(),
            "placed": 1_700_000_000_000 + n * 37,
            "total": dice.randrange(10**6) / 100,
            "status": dice.choice(["NEW", "PAID", "SENT"]),
            "address": {"street": " ".join(dice.choices(words, k=4)), "city": dice.choice(words)},
            "lines": [{"sku": sku, "quantity": 2, "price": 9.95} for sku in dice.choices(words, k=2)],
            "note": " ".join(dice.choices(words, k=20)),
        }
        yield json.dumps(order, separators=(",", ":"))


def shell(command: str) -> None:
    """Runs a command whose output is read from a pipe."""
    kcat = 'kcat() { command kcat -q -b "$OTTLA_BOOTSTRAP" "$@"; }'
    script = f"set -eo pipefail; {kcat}; {{ {command or ':'}; }} | cat >/dev/null"
    done = subprocess.run(["bash", "-c", script], capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert done.returncode == 0, f"{command}: {done.stderr}"


def clocks(broker: int) -> tuple[float, float, float]:
    """Wall time, the CPU time of finished commands, and that of the broker, in seconds."""
    broker_clock = ~broker << 3 | 2  # As clock_getcpuclockid(3) computes it on Linux.
    return time.monotonic(), sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]), time.clock_gettime(broker_clock)


def fill(count: int) -> None:
    values = list(orders(count))
    Path("values").write_text("".join(f"{value}\n" for value in values))
    Path("keyed").write_text("".join(f"order-{n}|{value}\n" for n, value in enumerate(values)))
    os.environ.update(COUNT=str(count), BEGIN=str(time.time_ns() // 10**6))
    shell(f"ottla --timeout 60s health; ottla schema register avro-value '{SCHEMA}'")
    shell("ottla topic create orders -p 4; ottla topic create avro -p 4; echo a | ottla produce one")
    shell("ottla produce orders -k '|' <keyed; ottla produce avro --schema avro-value <values")
    shell("ottla consume orders -o json >export; ottla backup saved -t 'one|orders'")


def compare(pattern: str, turns: int, broker: int) -> None:
    print("ms: wall, CPU of the command, CPU of the broker | Ottla | compared with")
    numbers = itertools.count()
    for name, preparation, *commands in (load for load in LOADS if re.search(pattern, load[0])):
        samples: dict[str, list[list[float]]] = {command: [] for command in commands}
        for command in commands * turns:
            os.environ["TURN"] = str(next(numbers))
            shell(f"rm -rf out; {preparation or ':'}")
            before = clocks(broker)
            shell(command)
            samples[command].append([end - start for start, end in zip(before, clocks(broker), strict=True)])
        medians = (map(statistics.median, zip(*taken, strict=True)) for taken in samples.values())
        ours, other = (", ".join(f"{seconds * 1000:.0f}" for seconds in row) for row in medians)
        print(f"{name} | {ours} | {other}: {commands[1]}", flush=True)


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as free:
        return f"127.0.0.1:{free.getsockname()[1]}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--records", type=int, default=200_000)
    parser.add_argument("--turns", type=int, default=3)
    parser.add_argument("pattern", nargs="?", default="", help="a regular expression for the names of loads")
    options = parser.parse_args()
    if "OTTLA_BIN" not in os.environ:
        parser.error("set OTTLA_BIN")
    bootstrap, http = free_address(), free_address()
    os.environ["PATH"] = f"{Path(os.environ['OTTLA_BIN']).resolve()}:{os.environ['PATH']}"
    os.environ.update(OTTLA_CONFIG=os.devnull, OTTLA_BOOTSTRAP=bootstrap, CONSOLE=f"http://{http}")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    settings = [f"listeners=PLAINTEXT://{bootstrap}", "log.dirs=data", f"ottla.http.listener={http}"]
    settings += ["ottla.registry.listener=127.0.0.1:0"]
    with tempfile.TemporaryDirectory(prefix="commands-") as home:
        os.chdir(home)
        command = ["ottla-broker", *(f"--override={setting}" for setting in settings)]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as broker:
            try:
                fill(options.records)
                compare(options.pattern, options.turns, broker.pid)
            finally:
                broker.kill()


if __name__ == "__main__":
    main()
