"""count.py BOOTSTRAP: copies `input` to `counted`, and appends how many records of the key came before."""

import faulthandler
import os
import sys
import threading

from quixstreams import Application, State

STALL_S_MAX = 30
has_progressed = threading.Event()


def restart_when_stalled() -> None:
    """librdkafka 2.12.1 hangs in `send_offsets_to_transaction` after the group's coordinator dies, on Kafka 4.4.0 too.

    Once Metadata omits the dead broker, the producer stops connecting to it, but keeps it cached as the coordinator.
    It sends FindCoordinator again only when some connection comes up or goes down, and ignores the call's timeout:
    https://github.com/confluentinc/librdkafka/issues/5511 and https://github.com/confluentinc/librdkafka/issues/5456.
    """
    has_progressed.wait()
    while has_progressed.wait(STALL_S_MAX):
        has_progressed.clear()
    faulthandler.dump_traceback()
    os.execv(sys.executable, [sys.executable, *sys.argv])


def count(value: str, state: State[str, int]) -> str:
    has_progressed.set()
    before = state.get("count", 0)
    state.set("count", before + 1)
    return f"{value} {before}"


application = Application(
    sys.argv[1],
    consumer_group="counted",
    auto_offset_reset="earliest",
    processing_guarantee="exactly-once",
    # With fixed ids, a restart does not have to wait for timeouts.
    consumer_extra_config={"group.instance.id": "counted"},
    producer_extra_config={"transactional.id": "counted"},
)
records = application.dataframe(application.topic("input", value_deserializer="str"))
records.apply(count, stateful=True).to_topic(application.topic("counted", value_serializer="str"))
threading.Thread(target=restart_when_stalled, daemon=True).start()
application.run()
