"""main.py NAME...: runs the trials of these systems, and keeps the directories of those that fail. Started by `run`."""

import shutil
import signal
import sys
import tempfile
import time
import traceback
from collections.abc import Callable
from pathlib import Path

import changes
import copies
import tables
import upserts
from cluster import Cluster
from trial import Trial

TRIALS: dict[str, Callable[[Trial, Cluster], str]] = {
    "flink": copies.flink,
    "spark": copies.spark,
    "debezium": changes.debezium,
    "quix": copies.quix,
    "sarama": copies.sarama,
    "kafkajs": copies.kafkajs,
    "iceberg": tables.iceberg,
    "upsert": upserts.upsert,
}


def passes(name: str) -> bool:
    home, began = Path(tempfile.mkdtemp(prefix=f"ottla-{name}-")), time.monotonic()
    print(f"{name}: runs in {home}", flush=True)
    try:
        with Trial(name, home) as trial:
            result = TRIALS[name](trial, Cluster(trial))
    except Exception:
        traceback.print_exc()
        print(f"{name}: FAILED; see {home}/*.log", flush=True)
        return False
    shutil.rmtree(home)
    print(f"{name}: passed in {time.monotonic() - began:.0f} s: {result}", flush=True)
    return True


if __name__ == "__main__":
    # The cluster would outlive this process.
    for ending in signal.SIGTERM, signal.SIGHUP:
        signal.signal(ending, signal.default_int_handler)
    if failed := [name for name in sys.argv[1:] if not passes(name)]:
        sys.exit(f"failed: {' '.join(failed)}")
