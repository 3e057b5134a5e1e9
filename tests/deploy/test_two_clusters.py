"""Clusters that share a Prometheus never mix: the labels in IDENTITY together identify a cluster, every rule keeps
them, and every panel selects one value of each.
"""

import json
import re
import shutil
import tempfile
import unittest
from pathlib import Path

import yaml

from dashboard import IDENTITY, PANELS, VARIABLES
from rendering import ROOT
from test_monitoring import ALERTS, promtool

AGGREGATION = r"\b(?:sum|min|max|avg|group|stddev|stdvar|count|count_values|bottomk|topk|quantile)"
# The histories have the cluster "c". Each other cluster differs from it in one label.
CLUSTERS = [{"cluster": "c"}, *({"cluster": "c", label: "other"} for label in IDENTITY)]


def mixes_clusters(expression: str) -> list[str]:
    """The parts of a rule's expression that drop a label of the cluster's identity."""
    code = re.sub(r'"[^"]*"', '""', expression)
    found = re.findall(rf"{AGGREGATION}\s*\(|\b(?:scalar|vector|absent|absent_over_time)\s*\(", code)

    for keyword, text in re.findall(r"\b(by|on|without|ignoring)\s*\(([^)]*)\)", code):
        named = set(IDENTITY) & set(re.findall(r"\w+", text))
        if named != (set(IDENTITY) if keyword in {"by", "on"} else set()):
            found.append(f"{keyword} ({text})")
    return found


def unscoped_selectors(expression: str, labels: tuple[str, ...] = IDENTITY) -> list[str]:
    """The selectors of a panel's expression that can match the series of another cluster."""
    selectors = re.findall(r"\b(?:rollcall_\w+|process_\w+|up\b|ALERTS)(?:\{[^}]*\})?", expression)
    assert selectors, expression
    return [one for one in selectors if not all(re.search(rf'[{{,]{label}="\${label}"', one) for label in labels)]


def in_every_cluster(test: dict) -> dict:
    """The same history, and the same expected alerts, in all CLUSTERS at once."""

    def relabeled(series: dict, labels: dict[str, str]) -> dict:
        pairs = ",".join(f'{label}="{value}"' for label, value in labels.items())
        return series | {"series": series["series"].replace('cluster="c"', pairs)}

    def alerts(case: dict) -> list[dict]:
        return [{"exp_labels": one["exp_labels"] | labels} for one in case.get("exp_alerts", []) for labels in CLUSTERS]

    return test | {
        "input_series": [relabeled(series, labels) for series in test["input_series"] for labels in CLUSTERS],
        "alert_rule_test": [case | {"exp_alerts": alerts(case)} for case in test["alert_rule_test"]],
    }


class Rules(unittest.TestCase):
    def test_every_rule_keeps_the_identity_of_the_cluster(self) -> None:
        rules = [rule for group in yaml.safe_load(ALERTS.read_text())["groups"] for rule in group["rules"]]
        found = {rule.get("alert") or rule["record"]: mixes_clusters(rule["expr"]) for rule in rules}

        self.assertEqual({name: parts for name, parts in found.items() if parts}, {})

    def test_an_expression_that_mixes_clusters_would_be_noticed(self) -> None:
        for expression in ("sum(a)", "max by (cluster) (a)", "a and on (node) b", "min without (service) (a)"):
            self.assertEqual(len(mixes_clusters(expression)), 1, expression)

    @unittest.skipUnless(shutil.which("promtool"), "promtool is not installed (Debian: prometheus)")
    def test_every_alert_fires_once_for_each_cluster(self) -> None:
        histories = yaml.safe_load((ROOT / "tests/deploy/alerts_test.yml").read_text())
        histories["tests"] = [in_every_cluster(test) for test in histories["tests"]]

        rules = yaml.safe_load(ALERTS.read_text())
        for group in rules["groups"]:
            for rule in group["rules"]:
                rule.pop("annotations", None)

        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "rules.yml").write_text(json.dumps(rules))
            Path(folder, "test.yml").write_text(json.dumps(histories))
            result = promtool("test", "rules", Path(folder, "test.yml"))

        self.assertEqual(result.returncode, 0, result.stdout + result.stderr)


class Panels(unittest.TestCase):
    def test_every_panel_selects_one_cluster(self) -> None:
        targets = [(panel["title"], target["expr"]) for panel in PANELS for target in panel["targets"]]

        self.assertEqual([title for title, expression in targets if unscoped_selectors(expression)], [])

    def test_a_selector_of_several_clusters_would_be_noticed(self) -> None:
        for expression in ("sum(rollcall_connections)", 'up{cluster="$cluster"}', 'up{cluster=~"$cluster"}'):
            self.assertEqual(len(unscoped_selectors(expression)), 1, expression)

    def test_each_variable_has_one_value_and_narrows_the_next(self) -> None:
        self.assertEqual(list(VARIABLES), [*IDENTITY, "node"])
        for label in IDENTITY:
            self.assertFalse(VARIABLES[label]["multi"] or VARIABLES[label]["includeAll"], label)

        for position, variable in enumerate(VARIABLES.values()):
            self.assertEqual(unscoped_selectors(variable["query"]["query"], IDENTITY[:position]), [])

    def test_a_single_value_is_current_and_is_not_green_when_it_is_missing(self) -> None:
        for panel in PANELS:
            if panel["type"] != "timeseries":
                defaults = panel["fieldConfig"]["defaults"]

                # A range query would keep showing the last value of a series that has ended.
                self.assertTrue(all(target.get("instant") for target in panel["targets"]), panel["title"])
                # Grafana gives a missing value the color of the first step.
                self.assertNotEqual(defaults["thresholds"]["steps"][0]["color"], "green", panel["title"])
                self.assertTrue(defaults.get("noValue"), panel["title"])
