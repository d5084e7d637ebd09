"""Runs clusters with lasting network faults, several at a time, and keeps the logs of the cases that fail."""

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

from cases import all_cases

# The processes, mounts and network devices of a case end with these namespaces.
UNSHARE = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child", *(["--map-root-user"] if os.geteuid() else [])]
CASE_TIMEOUT_S = 400
# A cluster needs the most CPU time while it starts, so the starts are spread out.
START_INTERVAL_S = 1.5
START_LOCK = threading.Lock()
ACTIVITIES = ("writes", "reads", "commits")


def row(name: str, cells: list[str], result: str) -> str:
    return f"{name:<54}{''.join(f'{cell:>8}' for cell in cells)}  {result}"


def run_case(name: str) -> tuple[bool, str]:
    """Returns whether the case passed, and its row of the table."""
    with START_LOCK:
        time.sleep(START_INTERVAL_S)
    home = Path(tempfile.mkdtemp(prefix=f"ottla-{name.replace('/', '-')}-"))
    command = [*UNSHARE, sys.executable, "-B", str(Path(__file__).with_name("scenario.py")), name, str(home)]
    try:
        with (home / "case.log").open("wb") as log:
            subprocess.run(command, stdout=log, stderr=log, check=True, timeout=CASE_TIMEOUT_S)
        result = json.loads((home / "result.json").read_text())
    except subprocess.SubprocessError as error:
        result = {"failure": str(error), "gaps_s": {}}
    cells = []
    for activity in ACTIVITIES:
        gaps_s = [gap_s for key, gap_s in result["gaps_s"].items() if key.startswith(activity)]
        cells.append(f"{max(gaps_s):.1f}" if gaps_s else "-")
    if result["failure"]:
        return False, row(name, cells, f"FAILED\n    {result['failure']}\n    logs: {home}")
    shutil.rmtree(home)
    return True, row(name, cells, "passed")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("words", nargs="*", help="select the cases whose names contain all of these words")
    parser.add_argument("--list", action="store_true", help="print the names of the cases without running them")
    parser.add_argument("--jobs", type=int, default=min(16, 4 * len(os.sched_getaffinity(0))), help="cases at a time")
    options = parser.parse_args()
    cases = [case for case in all_cases().values() if all(word in case.name for word in options.words)]
    if not cases:
        parser.error("no case matches; --list prints the names")
    if options.list:
        print("\n".join(sorted(case.name for case in cases)))
        return
    if subprocess.run([*UNSHARE, "nft", "add table ip faults"]).returncode:
        sys.exit("the network tests require root or user namespaces, and a kernel with nftables")

    print(f"{len(cases)} cases. Each figure is the longest gap in seconds; clients write and commit once a second.")
    print(row("case", list(ACTIVITIES), "result"), flush=True)
    cases.sort(key=lambda case: not case.is_long)
    pool, failures = ThreadPoolExecutor(options.jobs), 0
    try:
        for future in as_completed([pool.submit(run_case, case.name) for case in cases]):
            has_passed, text = future.result()
            failures += not has_passed
            print(text, flush=True)
    finally:
        pool.shutdown(cancel_futures=True)
    print(f"{len(cases) - failures} passed, {failures} failed")
    sys.exit(1 if failures else 0)


if __name__ == "__main__":
    main()
