"""The chart, the compose file, the reference, `rollcall config check` and a running node agree about settings."""

import json
import re
import subprocess
import tempfile
from pathlib import Path

from helm_python.chart import Chart
from helm_python.errors import HelmError

import composing
from clients import Device, answers, awaited
from rendering import CHART, ROOT, Rendered, value_sets, variables

U32 = 2**32 - 1
# What has to be set beside a key or a section, so that no other key narrows it.
BESIDE = {
    "cluster.lease_ms": {"cluster.status_deadline_ms": 10},
    "cluster.status_deadline_ms": {"cluster.lease_ms": 25000},
    "cluster.offline_record_keep_s": {"cluster.lease_ms": 1000, "cluster.status_deadline_ms": 10},
    "limits.packet_bytes_max": {"limits.payload_bytes_max": 0},
    "limits.payload_bytes_max": {"limits.packet_bytes_max": 0},
    "auth.jwks": {"auth.authenticators": ["jwks"], "auth.jwks.url": "http://127.0.0.1:9/keys"},
    "auth.http": {"auth.authenticators": ["http"], "auth.http.url": "http://127.0.0.1:9/auth"},
    "auth.postgres": {"auth.authenticators": ["postgres"], "auth.postgres.url": "postgres://u@127.0.0.1:9/mqtt"},
}
# Bounds that the reference gives by the name of another key.
DERIVED = {
    "cluster.status_deadline_ms": 24999,
    "cluster.offline_record_keep_s": 1,
    "limits.payload_bytes_max": 16000000,
}


def check(program: Path) -> None:
    settings_are_understood(program)
    compose_settings_are_understood(program)
    ranges = agreed_ranges(program)
    # A queue needs one of its two bounds.
    serves(program, {key: least for key, (least, _) in ranges.items()} | {"limits.client_queue_messages": 1})
    serves(program, {key: most for key, (_, most) in ranges.items()})


def show_settings(program, environment):
    """Runs `config show`, with a different secret in each file that the environment names."""
    with tempfile.TemporaryDirectory() as folder:
        files = {key: Path(folder, value.lstrip("/")) for key, value in environment.items() if key.endswith("_FILE")}
        for file in files.values():
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(f"a-secret-that-is-long-enough-for-hmac-{file.name}")

        return subprocess.run(
            [program, "config", "show"], env=environment | files, capture_output=True, text=True, check=False
        )


def settings_are_understood(program):
    """What the chart sets for any of its values, the program takes: it prints the settings, or says what is wrong."""
    for name, values in value_sets().items():
        rendered = Rendered(values)
        fields = {"metadata.name": "presence-0", "metadata.labels['topology.kubernetes.io/zone']": "z1"}
        environment = variables(rendered.node(), fields)
        ran = show_settings(program, environment)
        assert ran.returncode == 0, f"values {name}: {ran.stderr}"
        unknown = [key for key in environment if "__" in key and key not in ran.stdout]
        assert not unknown, f"values {name}: nothing is set by {unknown}: {ran.stdout}"


def compose_settings_are_understood(program):
    """The same of the compose file, as Compose v2 fills it in."""
    for name, service in composing.services().items():
        if service["image"] != composing.IMAGE:
            continue
        environment = {key: value for key, value in service["environment"].items() if value is not None}
        ran = show_settings(program, environment)
        assert ran.returncode == 0, f"service {name}: {ran.stderr}"
        unknown = [key for key in environment if "__" in key and key not in ran.stdout]
        assert not unknown, f"service {name}: nothing is set by {unknown}: {ran.stdout}"


def numeric_keys(schema: dict, above: str = "") -> dict[str, dict]:
    found = {}
    for name, inner in schema.get("properties", {}).items():
        found |= {above + name: inner} if inner["type"] == "integer" else numeric_keys(inner, f"{above}{name}.")
    return found


def as_variables(settings: dict) -> dict[str, str]:
    return {
        "ROLLCALL_" + key.upper().replace(".", "__"): value if isinstance(value, str) else json.dumps(value)
        for key, value in settings.items()
    }


def schema_allows(chart: Chart, settings: dict) -> bool:
    config = {}
    for key, value in settings.items():
        *sections, name = key.split(".")
        table = config
        for section in sections:
            table = table.setdefault(section, {})
        table[name] = value
    try:
        chart.validate_schema({"config": config})
    except HelmError:
        return False
    return True


def agreed_ranges(program: Path) -> dict[str, tuple[int, int]]:
    """Tries each numeric key around every number that schema or reference name; returns the least and the most."""
    chart = Chart.load(str(CHART))
    schema = json.loads((CHART / "values.schema.json").read_text())["properties"]["config"]
    page = (ROOT / "docs" / "reference" / "configuration.md").read_text()
    meanings = dict(re.findall(r"^\| `([\w.]+)` \| .*? \| (.*) \|$", page, re.M))
    ranges = {}
    for key, bounds in numeric_keys(schema).items():
        stated = {int(number) for number in re.findall(r"\b\d+\b", meanings[key])} | {0, U32, DERIVED.get(key, 0)}
        named = stated | {int(number) for number in re.findall(r"\d+", json.dumps(bounds))}
        tried = {number + step for number in named for step in (-1, 0, 1)}
        taken = []
        for value in sorted(tried):
            settings = BESIDE.get(key, BESIDE.get(key.rpartition(".")[0], {})) | {key: value}
            line = [program, "config", "check", "/dev/null"]
            ran = subprocess.run(line, env=as_variables(settings), capture_output=True, text=True, check=False)
            allowed = schema_allows(chart, settings)
            assert allowed == (ran.returncode == 0), f"{key} = {value}: the schema allows it: {allowed}; {ran.stderr}"
            taken += [value] if allowed else []
        edges = {value for value in taken if {value - 1, value + 1} & (tried - set(taken))}
        assert edges <= stated, f"{key}: the reference does not name the bounds {edges - stated}"
        ranges[key] = taken[0], taken[-1]
    return ranges


def serves(program: Path, settings: dict) -> None:
    """A node with these settings lets a device in and answers about it."""
    host = "127.0.0.97"
    listeners = {"mqtt": f"{host}:11883", "http": f"{host}:18080", "mesh": f"{host}:17400", "admin": "off", "ws": "off"}
    environment = as_variables(settings | {f"listeners.{name}": at for name, at in listeners.items()})
    environment |= {"ROLLCALL_ADMIN_PASSWORD": "at-the-bounds", "RUST_LOG": "warn"}
    account = "admin", environment["ROLLCALL_ADMIN_PASSWORD"]

    def answered() -> bool:
        device = Device(host, "device", *account, port=11883)
        with device.socket:
            return answers(f"http://{listeners['http']}", "device", True, *account)

    with (
        tempfile.TemporaryDirectory() as folder,
        subprocess.Popen([program, "server"], env=environment, cwd=folder) as node,
    ):
        try:
            awaited(f"a node serves with {settings}", answered, 60)
        finally:
            node.kill()
