"""Real Prometheus with the shipped rules watches a healthy fleet through bursts, a rolling restart and a scale-out.
No alert may fire. A crash at the end proves that one would.

Usage: alerts_drill.py PROGRAM
"""

import base64
import json
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.parse
import urllib.request
from pathlib import Path

from clients import Device, awaited, remaining, text
from rendering import CHART

HOST = "127.0.0.1"
USER = "drill"
PASSWORD = "password-of-the-drill"
LISTENERS = ("mqtt", "http", "admin", "mesh")
FOUNDERS = ("n1", "n2", "n3")
DEVICES = 300
DURATION_S = 480
SETTLE_S = 60
START_TIMEOUT_S = 120
REPORT_INTERVAL_S = 5
BURST_EVERY = 12
BURST_MESSAGES = 30
QUERIES_PER_REPORT = 20
# Built once, because each opener loads the trusted certificates.
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def free_ports(count: int) -> list[int]:
    sockets = [socket.create_server((HOST, 0)) for _ in range(count)]
    ports = [one.getsockname()[1] for one in sockets]
    for one in sockets:
        one.close()
    return ports


def get(port: int, path: str) -> bytes:
    login = base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()
    request = urllib.request.Request(f"http://{HOST}:{port}{path}", headers={"Authorization": f"Basic {login}"})
    with OPENER.open(request, timeout=10) as response:
        return response.read()


class Site:
    """The nodes and Prometheus."""

    def __init__(self, program: Path, folder: Path) -> None:
        self.program = program
        self.folder = folder
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

        ports = iter(free_ports(4 * len(LISTENERS) + 1))
        self.ports = {name: {listener: next(ports) for listener in LISTENERS} for name in (*FOUNDERS, "n4")}
        self.prometheus_port = next(ports)

    def spawn(self, name: str, *command: object) -> None:
        with (self.folder / f"{name}.log").open("ab") as log:
            self.processes[name] = subprocess.Popen([str(word) for word in command], stdout=log, stderr=log)

    def start_node(self, name: str) -> None:
        seeds = [f"{HOST}:{self.ports[seed]['mesh']}" for seed in FOUNDERS]
        listeners = "".join(f'{listener} = "{HOST}:{port}"\n' for listener, port in self.ports[name].items())
        config = self.folder / f"{name}.toml"
        config.write_text(
            f'[node]\nname = "{name}"\ndata_dir = "{self.folder / name}"\n'
            f'[cluster]\nname = "drill"\nseeds = {json.dumps(seeds)}\nexpect_nodes = 3\nsecret = "{PASSWORD}"\n'
            f"[listeners]\n{listeners}"
            f'[[auth.bootstrap_users]]\nusername = "{USER}"\npassword = "{PASSWORD}"\nrole = "admin"\n'
        )
        self.spawn(name, self.program, "server", "--config", config)

        targets = [
            {"targets": [f"{HOST}:{ports['admin']}"], "labels": {"cluster": "drill", "node": node}}
            for node, ports in self.ports.items()
            if node in self.processes
        ]
        (self.folder / "targets.json").write_text(json.dumps(targets))

    def await_ready(self, name: str) -> None:
        awaited(f"{name} is ready", lambda: get(self.ports[name]["admin"], "/readyz"), START_TIMEOUT_S)

    def start_prometheus(self) -> None:
        config = {
            "global": {"scrape_interval": "5s", "evaluation_interval": "5s"},
            "rule_files": [str(CHART / "alerts" / "rollcall.yml")],
            "scrape_configs": [{"job_name": "rollcall", "file_sd_configs": [{"files": ["targets.json"]}]}],
        }
        (self.folder / "prometheus.yml").write_text(json.dumps(config))

        self.spawn(
            "prometheus",
            "prometheus",
            f"--config.file={self.folder / 'prometheus.yml'}",
            f"--storage.tsdb.path={self.folder / 'prometheus'}",
            f"--web.listen-address={HOST}:{self.prometheus_port}",
        )
        awaited("Prometheus scrapes", lambda: len(self.query("up == 1")) == len(FOUNDERS), START_TIMEOUT_S)

    def query(self, expression: str) -> list[dict]:
        answer = get(self.prometheus_port, f"/api/v1/query?query={urllib.parse.quote(expression)}")
        return json.loads(answer)["data"]["result"]

    def alerts(self, state: str) -> list[str]:
        """Every alert that has been in this state, with its number of evaluations."""
        found = self.query(f'count_over_time(ALERTS{{alertstate="{state}"}}[1h])')
        labels = [[one["metric"].get(label) for label in ("alertname", "node", "name")] for one in found]
        return [f"{' '.join(filter(None, names))} x{one['value'][1]}" for names, one in zip(labels, found, strict=True)]

    def assert_rules_evaluate(self) -> None:
        groups = json.loads(get(self.prometheus_port, "/api/v1/rules"))["data"]["groups"]
        broken = [rule["name"] for group in groups for rule in group["rules"] if rule["health"] != "ok"]
        assert groups and not broken, broken

    def stop_all(self) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()


class Fleet(threading.Thread):
    """Devices that report, burst and reconnect to the next node, and a backend that subscribes and queries."""

    def __init__(self, site: Site) -> None:
        super().__init__(daemon=True)
        self.site = site
        self.stopping = threading.Event()
        self.devices: dict[int, Device] = {}
        self.attempts = 0
        self.published = 0

    def run(self) -> None:
        report = 0
        while not self.stopping.wait(REPORT_INTERVAL_S):
            report += 1
            for number in range(DEVICES):
                self.publish(number, BURST_MESSAGES if report % BURST_EVERY == 0 else 1)

            for number in range(QUERIES_PER_REPORT):
                try:
                    get(self.next_node()["http"], f"/client-id/device-{number}/status")
                except OSError:
                    continue

    def next_node(self) -> dict[str, int]:
        self.attempts += 1
        return self.site.ports[FOUNDERS[self.attempts % len(FOUNDERS)]]

    def publish(self, number: int, count: int) -> None:
        try:
            if number not in self.devices:
                self.devices[number] = self.connect(number)

            connection = self.devices[number].socket
            for packet_id in range(1, count + 1):
                body = text(f"devices/{number}") + packet_id.to_bytes(2, "big") + b"x" * 100
                connection.sendall(b"\x32" + remaining(len(body)) + body)
            self.published += count

            discard_received(connection)
        except OSError:
            if device := self.devices.pop(number, None):
                device.close()

    def connect(self, number: int) -> Device:
        device = Device(HOST, f"device-{number}", USER, PASSWORD, self.next_node()["mqtt"])
        if number == 0:
            body = b"\xff\xff" + text("devices/#") + b"\x00"
            device.socket.sendall(b"\x82" + remaining(len(body)) + body)
        return device


def discard_received(connection: socket.socket) -> None:
    """Raises an OSError if the node has closed the connection."""
    connection.setblocking(False)
    try:
        while connection.recv(1 << 16):
            pass
        raise ConnectionResetError
    except BlockingIOError:
        connection.settimeout(10)


def drill(site: Site, fleet: Fleet) -> None:
    for name in FOUNDERS:
        site.start_node(name)
    site.start_prometheus()
    for name in FOUNDERS:
        site.await_ready(name)

    end = time.monotonic() + DURATION_S
    fleet.start()
    awaited("the fleet is online", lambda: site.query(f"sum(rollcall_sessions_online) == {DEVICES}"), START_TIMEOUT_S)
    time.sleep(SETTLE_S)

    for name in FOUNDERS:
        site.processes[name].terminate()
        assert site.processes[name].wait(START_TIMEOUT_S) == 0
        site.start_node(name)
        site.await_ready(name)

    time.sleep(SETTLE_S)
    site.start_node("n4")
    site.await_ready("n4")
    time.sleep(max(end - time.monotonic(), SETTLE_S))

    print(f"{len(fleet.devices)} devices have published {fleet.published} messages")
    print(f"pending at some time: {site.alerts('pending')}")
    site.assert_rules_evaluate()
    assert len(fleet.devices) == DEVICES
    assert not site.alerts("firing"), site.alerts("firing")

    site.processes["n3"].kill()
    site.processes["n3"].wait()
    site.start_node("n3")
    crash = 'ALERTS{alertname="RollcallIncident", name="node_crashed", node="n3", alertstate="firing"}'
    awaited("the crash fires an alert", lambda: site.query(crash), START_TIMEOUT_S)
    print(f"no alert fired before the crash, and then: {site.alerts('firing')}")


def main() -> None:
    folder = Path(tempfile.mkdtemp(prefix="rollcall-alerts-"))
    print(f"the logs are in {folder}", flush=True)

    site = Site(Path(sys.argv[1]).resolve(), folder)
    fleet = Fleet(site)
    try:
        drill(site, fleet)
    finally:
        fleet.stopping.set()
        site.stop_all()


if __name__ == "__main__":
    main()
