"""dashboard.py FILE: checks the structure of a Grafana dashboard, which Grafana imports even if it cannot show it."""

import itertools
import json
import re
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Object = dict[str, Any]
DATA_SOURCE = {"type": "prometheus", "uid": "${datasource}"}
GRID_COLUMNS = 24


def faults(dashboard: Object) -> Iterator[str]:
    variables, panels = dashboard["templating"]["list"], dashboard["panels"]
    yield from variable_faults(variables)
    for panel in panels:
        yield from (f"panel {panel.get('title')!r} {fault}" for fault in panel_faults(panel))
    for key in "id", "title":
        yield from (f"several panels have the {key} {it!r}" for it in repeated(panels, key))
    yield from layout_faults([panel for panel in panels if "gridPos" in panel])
    # Grafana's own variables begin with two underscores.
    used = set(re.findall(r"\$\{?(?!__)([A-Za-z_]\w*)", json.dumps(dashboard)))
    for name in sorted(used - {variable.get("name") for variable in variables}):
        yield f"${name} is not in the list of variables"


def variable_faults(variables: list[Object]) -> Iterator[str]:
    for variable in variables:
        if "name" not in variable or "gridPos" in variable:
            yield f"{variable.get('title')!r} is in the list of variables, but is not a variable"
        elif variable.get("type") == "query" and variable.get("datasource") != DATA_SOURCE:
            yield f"variable {variable['name']} does not use the variable datasource"
    yield from (f"several variables have the name {name}" for name in repeated(variables, "name"))
    if [(it.get("name"), it.get("type")) for it in variables[:1]] != [("datasource", "datasource")]:
        yield "the first variable must be datasource, because the others depend on it"


def panel_faults(panel: Object) -> Iterator[str]:
    yield from (f"has no {key}" for key in ("id", "type", "title", "gridPos") if key not in panel)
    if panel.get("type") == "row":
        if panel.get("panels"):
            yield "contains panels, which are only checked in the dashboard's own list"
        return
    targets = panel.get("targets", [])
    if not targets:
        yield "has no query"
    if any(part.get("datasource") != DATA_SOURCE for part in [panel, *targets]):
        yield "does not use the variable datasource"
    if any('namespace=~"$namespace"' not in target.get("expr", "") for target in targets):
        yield "has a query that ignores the variable namespace"
    yield from (f"has several queries with the refId {name}" for name in repeated(targets, "refId"))


def layout_faults(panels: list[Object]) -> Iterator[str]:
    for panel in panels:
        if not cells(panel) or any(x not in range(GRID_COLUMNS) for x, _ in cells(panel)):
            yield f"panel {panel.get('title')!r} is not within the grid"
    for one, other in itertools.combinations(panels, 2):
        if cells(one) & cells(other):
            yield f"panels {one.get('title')!r} and {other.get('title')!r} overlap"


def cells(panel: Object) -> set[tuple[int, int]]:
    x, y, width, height = (panel["gridPos"][key] for key in "xywh")
    return set(itertools.product(range(x, x + width), range(y, y + height)))


def repeated(items: list[Object], key: str) -> list[object]:
    return [value for value, count in Counter(item[key] for item in items if key in item).items() if count > 1]


if __name__ == "__main__":
    file = Path(sys.argv[1])
    sys.exit("\n".join(f"{file}: {fault}" for fault in faults(json.loads(file.read_text()))) or None)
