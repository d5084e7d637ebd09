"""count.py BOOTSTRAP: copies `input` to `counted`, and appends how many records of the key came before."""

import sys

from quixstreams import Application, State


def count(value: str, state: State[str, int]) -> str:
    before = state.get("count", 0)
    state.set("count", before + 1)
    return f"{value} {before}"


application = Application(
    sys.argv[1], consumer_group="counted", auto_offset_reset="earliest", processing_guarantee="exactly-once"
)
records = application.dataframe(application.topic("input", value_deserializer="str"))
records.apply(count, stateful=True).to_topic(application.topic("counted", value_serializer="str"))
application.run()
