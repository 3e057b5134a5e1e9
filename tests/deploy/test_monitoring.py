"""The dashboard and the alert rules against the names that the code exports, and the rules against made-up histories.

Every metric that they use must be one that the code counts, with the labels it has there, and a histogram's series must
be a histogram's. Expressions are parsed, and alerts tried, by `promtool`.
"""

import json
import re
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

import yaml

from dashboard import interpolated
from rendering import CHART, ROOT, Rendered, values_in

DASHBOARD = CHART / "dashboards" / "rollcall.json"
ALERTS = CHART / "alerts" / "rollcall.yml"
# Put on every series when it is scraped.
SCRAPED = {"cluster", "node", "job", "le", "namespace", "service"}
DATASOURCE = "${datasource}"
# A macro that counts: its kind, and what stands in its parentheses.
COUNTED = re.compile(r"(?<!describe_)\b(counter|gauge|histogram)!\(((?:[^()]|\([^()]*\))*)\)")
# Gauges of sinks and sources go through a helper that adds the label `group`. Captures the constant and other label.
GROUP_GAUGE = re.compile(r'\bset\(([A-Z_]+), "(\w+)",')


def exported():
    """Each metric that the code exports: its kind, and the labels it is given."""
    found = {}
    for crate in sorted((ROOT / "crates").glob("*/*")):
        sources = [path.read_text() for path in sorted(crate.glob("src/**/*.rs"))]
        constants = {}
        for text in sources:
            constants |= dict(re.findall(r'const (\w+): &str\s*=\s*"(rollcall_\w+)"', text))
        for text in sources:
            for kind, rest in COUNTED.findall(text):
                first = rest.split(",", 1)[0].strip()
                name = constants.get(first.rsplit("::", 1)[-1], first.strip('"'))
                if name.startswith("rollcall_"):
                    known = found.setdefault(name, (kind, set()))
                    known[1].update(re.findall(r'"(\w+)"\s*=>', rest))
            if crate.name == "integration":
                for constant, label in GROUP_GAUGE.findall(text):
                    found[constants[constant]] = ("gauge", {label, "group"})
    return found


def label_values(metric, label):
    """The values that the code gives a label of a metric, where they are written beside it."""
    found = set()
    for path in (ROOT / "crates").glob("*/*/src/**/*.rs"):
        text = path.read_text()
        names = [re.escape(f'"{metric}"'), *re.findall(rf'const (\w+): &str\s*=\s*"{metric}"', text)]
        for name in names:
            found |= set(re.findall(rf'!\(\s*{name},\s*"{label}"\s*=>\s*"(\w+)"', text))
    return found


def expressions():
    """Where each expression stands, and what it is."""
    for panel in json.loads(DASHBOARD.read_text())["panels"]:
        for target in panel.get("targets", []):
            yield f"panel {panel['title']}", target["expr"]
    for group in yaml.safe_load(ALERTS.read_text())["groups"]:
        for rule in group["rules"]:
            yield f"rule {rule.get('alert') or rule['record']}", rule["expr"]


def alert_rules() -> list[dict]:
    groups = yaml.safe_load(ALERTS.read_text())["groups"]
    return [rule for group in groups for rule in group["rules"] if "alert" in rule]


def complaints_about(expression, known):
    """What is wrong with the names of an expression."""
    wrong = []
    without_values = re.sub(r'"[^"]*"', '""', expression)
    used = re.findall(r"\b(rollcall_\w+)(\{[^}]*\})?", without_values)
    labels = set(re.findall(r'\), "(\w+)", "', expression))  # Those that `label_replace` adds.
    for series, selector in used:
        name = re.sub(r"_(bucket|sum|count)$", "", series)
        if series in known:
            kind, has = known[series]
            if kind == "histogram":
                wrong.append(f"{series} is a histogram: it has _bucket, _sum and _count")
        elif name in known and known[name][0] == "histogram":
            kind, has = known[name]
        else:
            wrong.append(f"{series} is not exported")
            continue
        labels |= has
        for label in re.findall(r"(\w+)\s*[=!]", selector or ""):
            if label not in has | SCRAPED:
                wrong.append(f"{series} has no label {label}")
    for group in re.findall(r"\b(?:by|without|on)\s*\(([^)]*)\)", without_values):
        for label in re.findall(r"\w+", group):
            if label not in labels | SCRAPED:
                wrong.append(f"nothing here has the label {label}: {expression}")
    return wrong


def promtool(*arguments):
    """Runs promtool, which comes with Prometheus."""
    return subprocess.run(["promtool", *map(str, arguments)], capture_output=True, text=True, check=False)


class Names(unittest.TestCase):
    def test_the_code_is_read_rightly(self):
        known = exported()
        self.assertGreater(len(known), 50)
        self.assertEqual(known["rollcall_status_query_seconds"][0], "histogram")
        self.assertEqual(known["rollcall_status_queries_total"], ("counter", {"code"}))
        self.assertEqual(known["rollcall_raft_leader"], ("gauge", {"group"}))
        self.assertEqual(known["rollcall_sink_lag_seconds"], ("gauge", {"sink", "group"}))

    def test_every_metric_that_is_shown_or_alarms_is_exported_with_its_labels(self):
        known = exported()
        wrong = [f"{place}: {what}" for place, text in expressions() for what in complaints_about(text, known)]
        self.assertEqual(wrong, [])

    def test_a_wrong_name_would_be_noticed(self):
        known = exported()
        for expression in (
            "rollcall_connection",
            "rollcall_connections_bucket",
            "rollcall_status_query_seconds",
            'rollcall_connections{color="red"}',
            "sum by (reason) (rollcall_connections)",
        ):
            self.assertEqual(len(complaints_about(expression, known)), 1, expression)

    def test_the_scraper_and_the_nodes_share_a_generated_token(self) -> None:
        rendered = Rendered({"metrics": {"serviceMonitor": {"enabled": True}}})
        (endpoint,) = rendered.one("ServiceMonitor")["spec"]["endpoints"]
        credentials = endpoint["authorization"]["credentials"]
        self.assertEqual(list(rendered.one("Secret", credentials["name"])["data"]), [credentials["key"]])
        self.assertIn(credentials["name"], json.dumps(rendered.pod()["volumes"]))
        self.assertIn("METRICS_TOKEN_FILE", json.dumps(rendered.node()))
        self.assertNotIn("METRICS_TOKEN_FILE", json.dumps(rendered.job("check-settings")))

    def test_no_token_is_generated_beside_an_existing_secret(self) -> None:
        own = {"credentials": {"name": "own", "key": "token"}}
        for token, secret, expected in (("", "all", None), ("own", "", own)):
            monitor = {"enabled": True, "tokenSecret": token}
            rendered = Rendered({"secrets": {"existingSecret": secret}, "metrics": {"serviceMonitor": monitor}})
            (endpoint,) = rendered.one("ServiceMonitor")["spec"]["endpoints"]
            self.assertEqual(endpoint.get("authorization"), expected)
            self.assertNotIn("METRICS_TOKEN_FILE", json.dumps(rendered.node()))

    def test_the_network_policy_admits_prometheus_unless_the_sources_are_listed(self) -> None:
        listed = [{"ipBlock": {"cidr": "192.0.2.0/24"}}]
        for enabled, sources, is_admitted in ((True, [], True), (True, listed, False), (False, [], False)):
            values = {"metrics": {"serviceMonitor": {"enabled": enabled}}, "networkPolicy": {"adminFrom": sources}}
            self.assertEqual("prometheus" in json.dumps(Rendered(values).one("NetworkPolicy")), is_admitted)

    def test_only_labels_with_names_are_hidden_without_credentials(self) -> None:
        source = (ROOT / "crates/api/http-gateway/src/hidden_names.rs").read_text()
        public = set(re.findall(r'"(\w+)"', re.search(r"const PUBLIC_LABELS[^=]*=([^;]*);", source)[1]))
        labels = set().union(*(labels for _, labels in exported().values()))
        self.assertEqual(labels - public, {"fleet", "group", "name", "rule", "sink", "source", "subject"})

    def test_every_alert_has_a_severity_and_says_what_to_do(self) -> None:
        for rule in alert_rules():
            self.assertIn(rule["labels"]["severity"], {"critical", "warning", "info"})
            self.assertEqual(set(rule["annotations"]), {"summary", "description"})

    def test_the_reasons_to_drop_a_message_that_raise_no_alarm_exist(self) -> None:
        source = (ROOT / "crates/node/operations/src/alarms/counters.rs").read_text()
        expected = set(re.findall(r'"(\w+)"', re.search(r"const EXPECTED_DROPS[^=]*=([^;]*);", source)[1]))
        self.assertIn("client_away", expected)
        self.assertLessEqual(expected, label_values("rollcall_messages_dropped_total", "reason"))


class Board(unittest.TestCase):
    def test_panels_have_room_a_source_and_a_description(self):
        board = json.loads(DASHBOARD.read_text())
        ids = [panel["id"] for panel in board["panels"]]
        self.assertEqual(len(ids), len(set(ids)))
        taken = set()
        for panel in board["panels"]:
            place = panel["gridPos"]
            columns, lines = range(place["x"], place["x"] + place["w"]), range(place["y"], place["y"] + place["h"])
            cells = {(column, line) for column in columns for line in lines}
            self.assertFalse(cells & taken, panel["title"])
            taken |= cells
            self.assertLessEqual(place["x"] + place["w"], 24, panel["title"])
            if panel["type"] != "row":
                self.assertTrue(panel["description"], panel["title"])
                self.assertEqual(panel["datasource"]["uid"], DATASOURCE)
        variables = {variable["name"] for variable in board["templating"]["list"]}
        self.assertEqual(variables, {"datasource", "cluster", "namespace", "service", "node"})

    def test_the_chart_carries_the_same_files(self):
        rendered = Rendered(values_in("everything"))
        dashboard = rendered.one("ConfigMap")["data"]["rollcall.json"]
        self.assertEqual(json.loads(dashboard), json.loads(DASHBOARD.read_text()))
        self.assertEqual(rendered.one("PrometheusRule")["spec"], yaml.safe_load(ALERTS.read_text()))


@unittest.skipUnless(shutil.which("promtool"), "promtool is not installed (Debian: prometheus)")
class Expressions(unittest.TestCase):
    def test_the_alert_rules_are_rules(self):
        checked = promtool("check", "rules", ALERTS)
        self.assertEqual(checked.returncode, 0, checked.stderr)

    def test_the_dashboard_s_expressions_parse(self):
        rules = []
        for number, (place, text) in enumerate(expressions()):
            if place.startswith("panel "):
                text = interpolated(text, {"cluster": "c"})
                self.assertNotIn("$", text, place)
                rules.append({"record": f"panel:{number}", "expr": text})
        with tempfile.TemporaryDirectory() as folder:
            file = Path(folder) / "dashboard.yml"
            file.write_text(yaml.safe_dump({"groups": [{"name": "dashboard", "rules": rules}]}))
            checked = promtool("check", "rules", file)
            self.assertEqual(checked.returncode, 0, checked.stderr)
            file.write_text(yaml.safe_dump({"groups": [{"name": "g", "rules": [{"record": "x:y", "expr": "sum(("}]}]}))
            self.assertNotEqual(promtool("check", "rules", file).returncode, 0)

    def test_alerts_fire_when_they_should_and_only_then(self):
        histories = ROOT / "tests" / "deploy" / "alerts_test.yml"
        rules = yaml.safe_load(ALERTS.read_text())
        for group in rules["groups"]:
            for rule in group["rules"]:
                rule.pop("annotations", None)
        with tempfile.TemporaryDirectory() as folder:
            (Path(folder) / "rules.yml").write_text(yaml.safe_dump(rules))
            shutil.copy(histories, folder)
            tried = promtool("test", "rules", Path(folder) / histories.name)
        self.assertEqual(tried.returncode, 0, tried.stdout + tried.stderr)
        cases = [case for test in yaml.safe_load(histories.read_text())["tests"] for case in test["alert_rule_test"]]
        fired = {case["alertname"] for case in cases if case.get("exp_alerts")}
        self.assertEqual(fired, {rule["alert"] for rule in alert_rules()})


if __name__ == "__main__":
    unittest.main()
