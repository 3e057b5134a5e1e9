"""The dashboard's panels and variables, and its queries as Grafana sends them."""

import json

from rendering import CHART

BOARD = json.loads((CHART / "dashboards" / "rollcall.json").read_text())
PANELS = [panel for panel in BOARD["panels"] if panel["type"] != "row"]
VARIABLES = {one["name"]: one for one in BOARD["templating"]["list"] if one["type"] == "query"}
# The labels that together identify a cluster. Only Kubernetes has the last two.
IDENTITY = ("cluster", "namespace", "service")


def interpolated(expression: str, selection: dict[str, str], rate_interval: str = "1m") -> str:
    """The query for all nodes of a cluster. A variable without a value is empty, and so matches a missing label."""
    values = dict.fromkeys(IDENTITY, "") | selection | {"node": ".*", "__rate_interval": rate_interval}
    for name, value in values.items():
        expression = expression.replace(f"${name}", value)
    return expression
