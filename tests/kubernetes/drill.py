"""What the steps share, and what has to hold after each of them."""

import json
from collections.abc import Callable
from dataclasses import dataclass
from time import monotonic

import kube
from absentee import Absentee
from clients import awaited
from fleet import Fleet
from kube import kubectl, sh
from pages import Pages, commands

READY_WITHIN_S = 180


@dataclass(frozen=True)
class Bounds:
    """Seconds for which a device may be away, and a ready pod may leave a query unanswered."""

    away: float
    unanswered: float


class Drill:
    def __init__(self, earlier_chart: str):
        self.earlier_chart = earlier_chart
        self.pages = Pages()
        self.fleet: Fleet | None = None
        self.absentee: Absentee | None = None
        self.founders: dict[str, int] = {}
        # The revision of the release to which the rollback goes.
        self.revision = 1
        self.answers = 0
        self.machines = {machine.name: machine for machine in map(kube.Machine, kube.MACHINES)}
        self.await_machines()
        sh(f"kubectl create namespace {kube.NAMESPACE}")
        for namespace in ("default", kube.NAMESPACE):
            sh(f"kubectl label namespace {namespace} pod-security.kubernetes.io/enforce=restricted")
            kube.create_quota(namespace, "requests", "requests.cpu=4,requests.memory=4Gi")

    def await_machines(self) -> None:
        def ready() -> bool:
            nodes = kube.items("api/v1/nodes")
            return sum(kube.is_ready(node) and "taints" not in node["spec"] for node in nodes) == len(self.machines)

        awaited("all machines are ready", ready, READY_WITHIN_S)

    def type(self, page: str, words: str, blank: str = "", fails: bool = False) -> str:
        """Runs a command of a page."""
        return sh(self.pages.command(page, words, blank), fails)

    def change(self, settings: str, fails: bool = False) -> str:
        return self.type("upgrade", "values --set …", f"'{settings}'", fails)

    def await_pods(self, replicas: int) -> None:
        self.type("deploy", "rollout status")
        wanted = [True] * replicas
        awaited("all pods are ready", lambda: [pod.ready for pod in kube.pods().values()] == wanted, READY_WITHIN_S)

    def installed(self, notes: str) -> None:
        """A new cluster gets its devices."""
        self.pages.commands.setdefault("NOTES", commands(notes))
        self.start_fleet(self.type("NOTES", "get secret"))

    def start_fleet(self, password: str) -> None:
        self.await_pods(3)
        self.fleet = Fleet(password)
        awaited("all devices are connected", lambda: self.fleet.all_served_since(0), 60)
        self.founders = self.members()

    def members(self) -> dict[str, int]:
        listed = kubectl(f"exec rollcall-0 -- rollcall nodes --json --user admin --password {self.fleet.password}")
        return {node["name"]: node["id"] for node in json.loads(listed)["nodes"]}

    def visitor(self, pod: str) -> str:
        """A device that is connected to this pod, and goes with it."""
        client = self.fleet.visit(kube.pods()[pod].address)
        awaited(f"{client} is connected", lambda: self.fleet.devices[client].is_served_since(0))
        return client

    def run(self, step: Callable[[Drill], str | None], bounds: Bounds) -> None:
        """Runs a step, judges it, and adds its row to the table."""
        if self.fleet:
            self.absentee = self.absentee or Absentee(self.fleet.password)
            self.absentee.queue()
        began = monotonic()
        remark = step(self)
        ended, away, unanswered = monotonic(), 0.0, 0.0
        if fleet := self.fleet:
            awaited("all devices are back", lambda: fleet.all_served_since(ended), 60)
            awaited("every pod answers rightly about every client", fleet.all_pods_agree)
            away = max(device.away(began) for device in fleet.devices.values())
            unanswered = max(fleet.waits.values(), default=0)
        row = f"| {step.__doc__} | {ended - began:.0f} | {away:.1f} | {unanswered:.1f} | {remark or ''} |"
        print(row, flush=True)
        with kube.log_file("steps.md").open("a") as table:
            print(row, file=table)
        if not fleet:
            return
        assert not fleet.wrong_answers(), f"wrong answers: {fleet.wrong_answers()[:5]}"
        assert away <= bounds.away and unanswered <= bounds.unanswered, f"beyond {bounds}: {fleet.waits}"
        members = self.members()
        assert members.keys() == kube.pods().keys() and self.founders.items() <= members.items(), members
        if self.absentee:
            self.absentee.collect()
        fleet.waits.clear()
        fleet.excused.clear()

    def end_fleet(self) -> None:
        if self.fleet:
            self.answers += len(self.fleet.answers)
            self.fleet.end()
        self.fleet = self.absentee = None
