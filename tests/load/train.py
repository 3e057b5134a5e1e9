#!/usr/bin/env python3
"""Runs the training load for profile-guided optimization on three nodes: a fleet, status queries and messages."""

import argparse
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from cluster import HOST, USER, Cluster

# The quota is never reached, but its code runs.
SETTINGS = """
limits.messages_per_second = 30000000
listeners.tls = [{ cert_file = "cert.pem", key_file = "key.pem" }]
"""
CERTIFICATE = f"""
[req]
distinguished_name = name
x509_extensions = extensions
prompt = no
[name]
CN = training
[extensions]
subjectAltName = IP:{HOST}
"""


def create_certificate(folder: Path) -> None:
    (folder / "openssl.cnf").write_text(CERTIFICATE)
    command = "openssl req -x509 -sha256 -newkey rsa:2048 -nodes -config openssl.cnf -keyout key.pem -out cert.pem"
    result = subprocess.run(command.split(), cwd=folder, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise RuntimeError(f"cannot create a certificate: {result.stderr}")


def phases(cluster: Cluster, seconds: int) -> dict[str, list[str]]:
    """The commands of a phase run concurrently. A branch that no phase takes is optimized as unlikely."""
    mqtt, mqtts = cluster.flags("--target", "mqtt"), cluster.flags("--target", "mqtts", "mqtts://")
    http, admin = cluster.flags("--status-url", "http", "http://"), cluster.flags("--admin-url", "admin", "http://")
    first, second, _ = cluster.addresses("mqtt")
    devices, long = 100 * seconds, 4 * seconds
    # With a user per device, password hashing would dominate the counts.
    fleet = (
        f"fleet {http} {admin} --shared-user --devices {devices} --duration {long}s "
        "--interval 1000ms --churn 3s --ca-file cert.pem"
    )
    clients = f"{mqtt} --username {USER} --count {devices}"
    # A third of the ids are online, a third offline, and a third unknown.
    status = f"status {cluster.flags('--url', 'http', 'http://')} --ids {3 * devices} --warm-up 0s --duration"
    online = f"connect {clients} --id-start {devices + 1} --subscribe devices/{{id}}/# --hold {long}s"
    queries = f"{status} {long}s --rate 500"
    local = f"publish --username {USER} --clients 24 --duration {seconds}s --warm-up 0s --target {first}"
    remote = f"{local} --subscribe-target {second} --payload-bytes 300"
    steps = ("subscribe", "queue", "resume", "delete")
    return {
        **{f"offline sessions: {step}": [f"sessions {step} {clients} --messages 20"] for step in steps},
        "persistent fleet": [f"{fleet} {mqtt}", queries],
        "clean fleet with TLS and MQTT 5": [f"{fleet} {mqtts} --clean-session --mqtt-version 5", queries],
        "status": [online, f"{status} {long}s --connections 96"],
        "status in batches": [f"{status} {seconds}s --batch 20 --rate 200"],
        "QoS 0": [local],
        "QoS 1": [f"{local} --qos 1"],
        "fan-out": [f"{local} --shape fan-out --subscriber-mqtt-version 5"],
        "shared subscription": [f"{local} --shape fan-in --qos 1"],
        "QoS 0 between nodes": [remote],
        "QoS 1 between nodes": [f"{remote} --qos 1"],
        "persistent QoS 1": [f"{remote} --qos 1 --persistent"],
        "persistent QoS 2": [f"{remote} --qos 2 --persistent"],
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="the instrumented program")
    parser.add_argument("--output", type=Path, required=True, help="the folder for raw profiles and logs")
    parser.add_argument("--seconds", type=int, default=5, help="duration of a short phase; also scales the fleet")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with ThreadPoolExecutor() as pool, ExitStack() as stack:
            cluster = Cluster(stack, arguments.program, arguments.output)
            create_certificate(cluster.folder)
            cluster.start(3, SETTINGS, ("mqtts",))
            for name, commands in phases(cluster, arguments.seconds).items():
                print(f"train: {name}", flush=True)
                list(pool.map(cluster.bench, commands))
            cluster.stop()
    except (OSError, RuntimeError, subprocess.TimeoutExpired) as error:
        sys.exit(f"train: {error}")
    except KeyboardInterrupt:
        sys.exit("train: interrupted")


if __name__ == "__main__":
    main()
