"""Real Prometheus scrapes two loaded clusters with the same names, and answers the queries of every panel. One cluster
then loses its quorum, and then its last node: none of its panels may look healthy, and the other's must not change.

Usage: dashboard_drill.py PROGRAM
"""

import json
import math
import os
import re
import subprocess
import sys
import tempfile
import time
import urllib.parse
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from alerts_drill import FOUNDERS, HOST, LISTENERS, PASSWORD, USER, free_ports, get
from clients import Device, awaited
from dashboard import IDENTITY, PANELS, VARIABLES, interpolated
from rendering import CHART

TIMEOUT_S = 180
LOAD_DURATION = "2m"
# Long enough that a busy machine does not disconnect the load.
LEASE_MS = 25000
SCRAPE_INTERVAL_S = 5
RATE_INTERVAL = f"{4 * SCRAPE_INTERVAL_S}s"
# Each cluster is scraped three times, with the labels of each way in which two clusters share a Prometheus.
LAYOUTS = {
    "two namespaces": lambda name: {"cluster": "rollcall", "namespace": name, "service": "rollcall-peers"},
    "two releases": lambda name: {"cluster": "rollcall", "namespace": "shared", "service": f"{name}-rollcall-peers"},
    "machines": lambda name: {"cluster": name},
}
# The dashboard does not know this label, so it tells independently where a series comes from.
ORIGIN = "origin"
# A light load causes nothing that these panels count.
MAY_BE_EMPTY = {"Limits exceeded", "Dropped", "Rejected and skipped messages"}
GREEN_WHEN_HEALTHY = {panel["title"] for panel in PANELS if panel["type"] == "stat"} - {"Clients online"}
# What a node without a quorum cannot know.
NEEDS_QUORUM = {
    "Clients online",
    "Worst fleets",
    "Online share",
    "Open alerts",
    "Online devices",
    "Offline devices",
    "Never connected",
    "Shared subscription lag",
    "Commit latency",
    "Sink lag",
    "Pending records",
    "Spool usage",
    "Spool and history size",
    "Dead letters",
    "Failing sinks and sources",
}

Values = dict[str, float]
# The current values of each panel, by its title.
Shown = dict[str, list[float]]


class Processes:
    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder = folder
        self.stack = stack

    def spawn(self, name: str, *command: object, env: dict[str, str] | None = None) -> subprocess.Popen[bytes]:
        with (self.folder / f"{name}.log").open("ab") as log:
            process = subprocess.Popen([str(word) for word in command], stdout=log, stderr=log, env=env)

        self.stack.callback(process.wait)
        self.stack.callback(process.kill)
        return process


class Cluster:
    def __init__(self, name: str, devices: int, program: Path, processes: Processes) -> None:
        self.name = name
        self.devices = devices
        self.program = program
        self.processes = processes
        self.loads: dict[str, subprocess.Popen[bytes]] = {}
        self.connected: dict[int, Device] = {}

        ports = iter(free_ports(len(FOUNDERS) * len(LISTENERS)))
        self.ports = {node: {listener: next(ports) for listener in LISTENERS} for node in FOUNDERS}
        self.environment = os.environ | {
            "ROLLCALL_ADMIN_URL": f"http://{self.address('n1', 'admin')}",
            "ROLLCALL_USER": USER,
            "ROLLCALL_PASSWORD": PASSWORD,
        }

        self.nodes = {node: self.start_node(node) for node in FOUNDERS}
        for node, own in self.ports.items():
            awaited(f"{node} of {name} is ready", lambda own=own: get(own["admin"], "/readyz"), TIMEOUT_S)

    def address(self, node: str, listener: str) -> str:
        return f"{HOST}:{self.ports[node][listener]}"

    def start_node(self, node: str) -> subprocess.Popen[bytes]:
        path = self.processes.folder / f"{self.name}-{node}"
        seeds = [self.address(seed, "mesh") for seed in FOUNDERS]
        listeners = "".join(f'{listener} = "{self.address(node, listener)}"\n' for listener in LISTENERS)
        path.with_suffix(".toml").write_text(
            f'[node]\nname = "{node}"\ndata_dir = "{path}"\n'
            f'[cluster]\nseeds = {json.dumps(seeds)}\nexpect_nodes = 3\nsecret = "{self.name}-{PASSWORD}"\n'
            f"lease_ms = {LEASE_MS}\n[listeners]\n{listeners}"
            f'[[auth.bootstrap_users]]\nusername = "{USER}"\npassword = "{PASSWORD}"\nrole = "admin"\n'
        )
        return self.processes.spawn(path.name, self.program, "server", "--config", path.with_suffix(".toml"))

    def command(self, line: str, body: object = None) -> None:
        """Runs a subcommand, and repeats it while a busy machine makes it fail."""

        def attempt() -> bool:
            words = [self.program, *line.split()]
            done = subprocess.run(words, input=json.dumps(body), env=self.environment, capture_output=True, text=True)
            if done.returncode:
                raise OSError(done.stderr)
            return True

        awaited(line, attempt, TIMEOUT_S, every=1)

    def configure(self) -> None:
        """Creates what the panels of fleets and of data integration show."""
        mqtt = f"mqtt://{self.address('n1', 'mqtt')}"
        login = {"username": USER, "password": PASSWORD}
        rule = {"sql": "SELECT * FROM 'bench/#'", "dialect": "rollcall", "sinks": ["copy"]}

        self.command(f"pub --url {mqtt} --client-id VIN-parked position depot")
        self.command("alerts set parked --fleet cars --client-id VIN* --offline-for 1s")
        self.command("resources set history default -", {"filters": ["bench/#"]})
        self.command("sinks set copy -", {"type": "republish", "topic": "copies"})
        self.command("rules set copy -", rule)
        source = {"type": "mqtt", "url": mqtt, "filters": ["bench/#"], "prefixes": [{"filter": "#", "add": "in/"}]}
        self.command("sources set bridge -", source | login)

    def keep_loaded(self) -> None:
        """Starts the load, and again whatever part of it a busy machine has interrupted."""
        publish = f"--target {self.address('n1', 'mqtt')} --subscribe-target {self.address('n2', 'mqtt')}"
        status = f"status --url http://{self.address('n1', 'http')} --ids {self.devices} --connections 1"
        loads = (
            f"publish {publish} --username {USER} --clients 1 --qos 1 --rate 1",
            f"{status} --rate 5",
            f"{status} --rate 1 --batch 5",
            f"{status} --rate 1 --method POST --path-template /topics/{{id}}",
        )

        for load in loads:
            if load not in self.loads or self.loads[load].poll() is not None:
                command = (self.program, "bench", *load.split(), "--duration", LOAD_DURATION)
                self.loads[load] = self.processes.spawn(f"{self.name}-load", *command, env=self.environment)

        for number in range(self.devices):
            if number in self.connected and not self.connected[number].held():
                self.connected.pop(number).close()

            if number not in self.connected:
                port = self.ports[FOUNDERS[number % len(FOUNDERS)]]["mqtt"]
                self.connected[number] = Device(HOST, f"VIN{number + 1:07}", USER, PASSWORD, port)

    def kill(self, node: str) -> None:
        self.nodes[node].kill()
        self.nodes[node].wait()


class Prometheus:
    def __init__(self, clusters: list[Cluster], processes: Processes) -> None:
        (self.port,) = free_ports(1)
        folder = processes.folder

        interval = f"{SCRAPE_INTERVAL_S}s"
        config = {
            "global": {"scrape_interval": interval, "evaluation_interval": interval},
            "rule_files": [str(CHART / "alerts" / "rollcall.yml")],
            "scrape_configs": [self.job(cluster, layout) for cluster in clusters for layout in LAYOUTS],
        }
        (folder / "prometheus.yml").write_text(json.dumps(config))

        processes.spawn(
            "prometheus",
            "prometheus",
            f"--config.file={folder / 'prometheus.yml'}",
            f"--storage.tsdb.path={folder / 'prometheus'}",
            f"--web.listen-address={HOST}:{self.port}",
        )

    @staticmethod
    def job(cluster: Cluster, layout: str) -> dict[str, object]:
        origin = f"{cluster.name}, {layout}"
        labels = LAYOUTS[layout](cluster.name) | {"job": "rollcall", ORIGIN: origin}
        targets = [{"targets": [cluster.address(one, "admin")], "labels": labels | {"node": one}} for one in FOUNDERS]
        return {"job_name": origin, "basic_auth": {"username": USER, "password": PASSWORD}, "static_configs": targets}

    def api(self, path: str, parameters: dict[str, object]) -> dict | list:
        return json.loads(get(self.port, f"/api/v1/{path}?{urllib.parse.urlencode(parameters)}"))["data"]

    def query(self, expression: str, at: float) -> Values:
        """The values that Grafana would draw, by their labels."""
        result = self.api("query", {"query": expression, "time": at})["result"]
        values = {json.dumps(one["metric"], sort_keys=True): float(one["value"][1]) for one in result}
        return {labels: round(value, 6) for labels, value in values.items() if not math.isnan(value)}

    def options(self, variable: str, selection: dict[str, str]) -> list[str]:
        """What a variable offers. Grafana gives one without options the empty value."""
        query = interpolated(VARIABLES[variable]["query"]["query"], selection)
        selector, label = re.fullmatch(r"label_values\((.*), (\w+)\)", query).groups()
        return self.api(f"label/{label}/values", {"match[]": selector}) or [""]

    def panels(self, cluster: Cluster, layout: str) -> Shown:
        """The current values of each panel. Fails if a series of another cluster has any effect on them."""
        selection = LAYOUTS[layout](cluster.name)
        # A scrape that is still in progress could add samples between the two queries.
        at = time.time() - SCRAPE_INTERVAL_S - 1

        shown = {}
        for panel in PANELS:
            shown[panel["title"]] = []
            for target in panel["targets"]:
                expression = interpolated(target["expr"], selection, RATE_INTERVAL)
                alone = expression.replace("{", f'{{{ORIGIN}="{cluster.name}, {layout}",')
                values = self.query(expression, at)

                assert values == self.query(alone, at), f"{layout}: another cluster changes {panel['title']}"
                shown[panel["title"]] += values.values()
        return shown


def green_panels(shown: Shown) -> set[str]:
    green = set()
    for panel in PANELS:
        steps = panel["fieldConfig"]["defaults"].get("thresholds", {}).get("steps", [])
        for value in shown[panel["title"]] or [-math.inf]:
            colors = [step["color"] for step in steps if step["value"] is None or value >= step["value"]]
            if colors[-1:] == ["green"]:
                green.add(panel["title"])
    return green


def wrong_while_healthy(cluster: Cluster, shown: Shown) -> set[str]:
    empty = {title for title, values in shown.items() if not values}
    exact = {"Online devices": [cluster.devices], "Offline devices": [1], "Open alerts": [1]}
    inexact = {title for title, values in exact.items() if shown[title] != values}
    return (empty - MAY_BE_EMPTY) | inexact | (GREEN_WHEN_HEALTHY - green_panels(shown))


def wrong_without_quorum(_: Cluster, shown: Shown) -> set[str]:
    wrong = green_panels(shown) | {title for title in NEEDS_QUORUM if shown[title]}
    return wrong | {title for title in ("Leaders per node", "Remaining lease") if any(shown[title])}


def wrong_without_nodes(_: Cluster, shown: Shown) -> set[str]:
    stale = {panel["title"] for panel in PANELS if panel["type"] != "timeseries" and shown[panel["title"]]}
    return green_panels(shown) | (stale - {"Nodes down"})


def await_panels(what: str, prometheus: Prometheus, cluster: Cluster, wrong: Callable[..., set[str]]) -> None:
    """Waits until no panel of the cluster is wrong, in any layout."""

    def check() -> bool:
        if all(node.poll() is None for node in cluster.nodes.values()):
            cluster.keep_loaded()

        for layout in LAYOUTS:
            if found := wrong(cluster, prometheus.panels(cluster, layout)):
                raise OSError(f"{layout}: {found}")
        return True

    awaited(what, check, TIMEOUT_S, every=SCRAPE_INTERVAL_S)
    print(what, flush=True)


def assert_selectable(prometheus: Prometheus, cluster: Cluster) -> None:
    for labels in LAYOUTS.values():
        selection = labels(cluster.name)
        for label in IDENTITY:
            assert selection.get(label, "") in prometheus.options(label, selection), (label, selection)
        assert prometheus.options("node", selection) == list(FOUNDERS), selection


def assert_only_alerts_of(prometheus: Prometheus, cluster: Cluster) -> None:
    """The lost quorum fires its alert once in each layout, with the labels of the right cluster."""
    firing = 'ALERTS{alertname="RollcallGroupWithoutLeader", alertstate="firing"}'
    query = f"group by ({', '.join(IDENTITY)}) ({firing})"
    expected = {json.dumps(labels(cluster.name), sort_keys=True): 1 for labels in LAYOUTS.values()}

    awaited("the alerts fire", lambda: prometheus.query(query, time.time()) == expected, TIMEOUT_S, SCRAPE_INTERVAL_S)
    print(f"only {cluster.name} has the alert for a lost quorum", flush=True)


def drill(prometheus: Prometheus, failing: Cluster, healthy: Cluster) -> None:
    for cluster in (failing, healthy):
        await_panels(f"{cluster.name} looks healthy", prometheus, cluster, wrong_while_healthy)
        assert_selectable(prometheus, cluster)

    # The survivor leads groups, so it is the node most likely to report old values.
    leaders = f'topk(1, sum by (node) (rollcall_raft_leader{{cluster="{failing.name}"}}))'
    (labels,) = prometheus.query(leaders, time.time())
    survivor = json.loads(labels)["node"]
    for node in set(FOUNDERS) - {survivor}:
        failing.kill(node)

    await_panels(f"{failing.name} shows that it has no quorum", prometheus, failing, wrong_without_quorum)
    assert_only_alerts_of(prometheus, failing)
    await_panels(f"{healthy.name} still looks healthy", prometheus, healthy, wrong_while_healthy)

    failing.kill(survivor)
    await_panels(f"{failing.name} shows no old values", prometheus, failing, wrong_without_nodes)
    assert_selectable(prometheus, failing)
    await_panels(f"{healthy.name} still looks healthy", prometheus, healthy, wrong_while_healthy)


def main() -> None:
    folder = Path(tempfile.mkdtemp(prefix="rollcall-dashboard-"))
    print(f"the logs are in {folder}", flush=True)

    with ExitStack() as stack:
        processes = Processes(folder, stack)
        program = Path(sys.argv[1]).resolve()
        clusters = [Cluster("east", 6, program, processes), Cluster("west", 9, program, processes)]
        prometheus = Prometheus(clusters, processes)

        for cluster in clusters:
            cluster.configure()
        drill(prometheus, *clusters)


if __name__ == "__main__":
    main()
