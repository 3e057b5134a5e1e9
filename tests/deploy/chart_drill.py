"""The quick drill of the chart: its arguments, variables, files and hooks, run as processes in network namespaces with
DNS names. Three nodes, five, three; all at once under other addresses. After each step every node is asked about every
device. What takes kubelets, claims and Helm itself is in `tests/kubernetes`.

    python3 tests/deploy/chart_drill.py target/debug/rollcall
"""

import base64
import json
import signal
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

import settings
from clients import Device, Reconnects, answers, awaited
from pods import Cluster
from rendering import Rendered, values_in

SECRET = "rc-rollcall"
SECRETS = {SECRET: {"cluster-secret": "a-secret-of-the-drill", "admin-password": "admin-of-the-drill"}}
USER, PASSWORD = "admin", SECRETS[SECRET]["admin-password"]
# Pods that are started are ready within this, on a busy machine as well.
READY_S = 120
# All pods restarted at once serve again within this.
RESTART_S = 60


class Drill:
    def __init__(self, cluster):
        self.cluster = cluster
        self.devices = {}
        self.gone = set()
        self.rounds = 0
        self.questions = 0
        self.began = time.monotonic()
        self.reconnects = Reconnects(self.say)

    def say(self, what):
        print(f"drill: {time.monotonic() - self.began:6.1f} s  {what}", flush=True)

    def connect(self):
        """A new device on every pod, and those of before go."""
        for device in self.devices.values():
            device.close()
        self.gone |= set(self.devices)
        self.rounds += 1
        self.devices = {}
        for pod in self.cluster.running():
            client = f"device-{self.rounds}-{pod.ordinal}"
            self.devices[client] = awaited(
                f"{client} connects", lambda pod=pod, client=client: Device(pod.address, client, USER, PASSWORD), 20
            )

    def ask_everywhere(self):
        """Every node says of every device, of those of before, and of one never seen, what is."""
        began, before = time.monotonic(), self.questions
        pods = self.cluster.running()
        for pod in pods:
            for client, device in self.devices.items():
                self.reconnects.look_after(device)
                self.ask(pod, client, True)
            for client in [*sorted(self.gone), "never-seen"]:
                self.ask(pod, client, False)
        number = self.questions - before
        self.say(f"{number} questions on {len(pods)} nodes answered rightly, {time.monotonic() - began:.1f} s")

    def ask(self, pod, client, online):
        self.questions += 1
        awaited(
            f"{pod.name} says of {client}: {'online' if online else 'offline'}",
            lambda: answers(pod.url(), client, online, USER, PASSWORD),
            20,
        )

    def members(self):
        """Names and ids of the members, as the first pod that runs knows them."""
        pod = self.cluster.running()[0]
        account = base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()
        request = urllib.request.Request(pod.url(8081) + "/api/v1/nodes", headers={"Authorization": f"Basic {account}"})
        with urllib.request.urlopen(request, timeout=5) as answer:
            nodes = json.load(answer)["nodes"]
        return {node["name"]: node["id"] for node in nodes}

    def checked(self, rendered):
        """What `helm test` runs."""
        code, output = self.cluster.hook(rendered.one("Pod")["spec"]["containers"][0], 300)
        assert code == 0, f"helm test failed:\n{output}"
        self.say(f"helm test: {output.strip().splitlines()[-1]}")


def drill(program):
    settings.check(program)
    three, five = Rendered(), Rendered({"replicas": 5}, upgrade=True)
    with Cluster(program, three, SECRETS) as cluster:
        run = Drill(cluster)
        cluster.install()
        apply_manifest(run, cluster)
        run.say(f"installed: three pods ready after {cluster.all_ready(READY_S):.1f} s")
        run.connect()
        run.ask_everywhere()
        run.checked(three)
        founders = run.members()

        output = cluster.upgrade(five)
        assert "no member to remove" in output, output
        run.say(f"3 to 5: all ready after {cluster.all_ready(READY_S):.1f} s")
        # Scaling out has restarted nobody, so the devices of before are where they were.
        run.ask_everywhere()
        run.connect()
        run.ask_everywhere()
        members = run.members()
        assert len(members) == 5 and founders.items() <= members.items(), members

        # A job that must not let anybody go: one that stays is down.
        down = cluster.pods[1]
        down.wanted = False
        down.process.send_signal(signal.SIGKILL)
        down.process.wait()
        back = Rendered({"replicas": 3}, upgrade=True)
        awaited("the killed node is known to be down", lambda: "down" in nodes_table(cluster), 30)
        code, output = cluster.hook(back.leave(), 60)
        assert code == 1 and "cannot scale in while a remaining member is down" in output, output
        assert len(run.members()) == 5
        down.schedule()
        run.say(f"refused to shrink while {down.name} was down; it is back after {cluster.all_ready(READY_S):.1f} s")

        run.connect()
        began = time.monotonic()
        output = cluster.upgrade(back)
        assert "rc-rollcall-4 has left" in output and "rc-rollcall-3 has left" in output, output
        cluster.all_ready(READY_S)
        run.say(f"5 to 3: the job let two members leave; {time.monotonic() - began:.1f} s with the pods' ends")
        assert run.members() == founders, run.members()
        for client in [f"device-{run.rounds}-3", f"device-{run.rounds}-4"]:
            run.devices.pop(client).close()
            run.gone.add(client)
        run.ask_everywhere()
        run.connect()
        run.ask_everywhere()

        # All pods at once, every address another one.
        before = {pod.address for pod in cluster.running()}
        codes = cluster.delete_all_pods()
        assert codes == [0, 0, 0], f"a drain did not end in time: {codes}"
        assert not before & {pod.address for pod in cluster.running()}
        seconds = cluster.all_ready(RESTART_S)
        run.say(f"all pods at once under other addresses: ready after {seconds:.1f} s")
        run.gone |= set(run.devices)
        run.devices = {}
        run.ask_everywhere()
        run.connect()
        run.ask_everywhere()
        assert run.members() == founders, "a restart is not a leave, and not a join"

        password_changed(run, cluster, back)
        run.say(f"all held: {run.questions} questions answered rightly")


def apply_manifest(run: Drill, cluster: Cluster) -> None:
    """Runs the apply job while the pods start, as Helm does, then again, and then with a wrong file."""
    rendered = Rendered(values_in("apply"))
    (container,) = rendered.job("apply")["spec"]["template"]["spec"]["containers"]
    secrets = {"backend-password": "backend-of-the-drill", "passwords.csv": "username,password\ntruck,of-the-drill"}
    folder = cluster.mounted / "apply"
    folder.mkdir()
    for files, expected_code, expected in (
        (rendered.one("ConfigMap", "rc-rollcall-apply")["data"] | secrets, 0, "2 created"),
        ({}, 0, "no changes"),
        ({"manifest.toml": "[users]"}, 1, "manifest.toml:1: users.admin: the last administrator"),
    ):
        for name, text in files.items():
            (folder / name).write_text(text)
        code, output = cluster.hook(container, READY_S)
        assert code == expected_code and expected in output and "of-the-drill" not in output, output
    run.say("the apply job created its users once, and rejected a wrong file")


def password_changed(run, cluster, rendered):
    """The cluster has another password than the secret: hooks say so at once, and go on when the secret is right."""
    pod, changed = cluster.running()[0], "another-of-the-drill"
    subprocess.run(
        [cluster.folder / "bin" / "rollcall", "users", "password", USER, "--url", pod.url(8081), "--user", USER,
         "--password", PASSWORD],
        input=changed, text=True, check=True, capture_output=True,
    )  # fmt: skip
    for hook in (rendered.leave(), rendered.one("Pod")["spec"]["containers"][0]):
        code, output = cluster.hook(hook, 60)
        assert code == 1 and f"the password in the secret {SECRET}" in output, output
    cluster.secrets = {SECRET: SECRETS[SECRET] | {"admin-password": changed}}
    code, output = cluster.hook(rendered.leave(), 60)
    assert code == 0 and "no member to remove" in output, output
    run.say("a password that was changed is told by the hooks, and taken from the secret")


def nodes_table(cluster):
    """`rollcall nodes`, asked of the first pod that is ready."""
    pod = next(pod for pod in cluster.running() if pod.ready())
    return subprocess.run(
        [cluster.folder / "bin" / "rollcall", "nodes", "--url", pod.url(8081), "--user", USER, "--password", PASSWORD],
        capture_output=True, text=True, check=False,
    ).stdout  # fmt: skip


if __name__ == "__main__":
    # A run that is ended takes its namespaces away, too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended"))
    if len(sys.argv) != 2 or not Path(sys.argv[1]).is_file():
        sys.exit("usage: chart_drill.py PROGRAM, the rollcall binary")
    drill(Path(sys.argv[1]).resolve())
