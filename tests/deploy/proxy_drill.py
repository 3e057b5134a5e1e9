"""The HAProxy configuration of the manual, in front of a real node: a vanished device goes offline, and one that sleeps
stays connected. A proxy without `tcp-ut` runs beside it, to prove that the option makes the difference.

Usage: unshare --net proxy_drill.py PROGRAM
"""

import base64
import json
import re
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.request
from contextlib import ExitStack
from pathlib import Path

from clients import awaited, remaining, text
from rendering import ROOT

PAGE = ROOT / "docs" / "operating" / "three-machines.md"
PROXY = "127.0.0.1"
NODE = "127.0.0.11"
# Replaces the first block of the page. The files that the other blocks copy to machines stay in the directory.
PRELUDE = f"nodes=({NODE} 127.0.0.12 127.0.0.13); proxy={PROXY}; name=localhost; ssh() {{ :; }}; scp() {{ :; }}\n"
# The MQTT port of each proxy. Its WebSocket port is the next one.
PORTS = {"documented": 9000, "probing": 9010, "control": 9020}
START_TIMEOUT_S = 120
SOCKET_TIMEOUT_S = 30
SLEEP_S = 120
SLEEPER_KEEP_ALIVE_S = 300
# TCP waits up to two minutes between retransmissions.
RETRANSMISSION_TIMEOUT_S = 150
# The manual's five minutes, and time for a last probe.
OFFLINE_TIMEOUT_S = 360
COMMAND = b"open the door"
PINGREQ = b"\xc0"


def run(*command: object, **options: object) -> None:
    subprocess.run([str(word) for word in command], check=True, **options)


class Site:
    """One node and the proxies, configured by the shell blocks of the page."""

    def __init__(self, program: Path, folder: Path, stack: ExitStack) -> None:
        self.folder = folder
        self.stack = stack

        _, certificates, nodes, proxy, *_ = re.findall(r"```sh\n(.*?)```", PAGE.read_text(), re.DOTALL)
        run("bash", "-ec", PRELUDE + certificates + nodes + proxy, cwd=folder, capture_output=True)
        self.password = (folder / "admin-password").read_text().strip()
        self.tls = ssl.create_default_context(cafile=folder / "ca.crt")

        self.start_node(program)
        for name in PORTS:
            self.start_proxy(name)

    def spawn(self, name: str, *command: object) -> None:
        with (self.folder / f"{name}.log").open("ab") as log:
            process = subprocess.Popen([str(word) for word in command], stdout=log, stderr=log)

        self.stack.callback(process.wait)
        self.stack.callback(process.kill)

    def start_node(self, program: Path) -> None:
        config = (self.folder / NODE / "rollcall.toml").read_text()
        config = re.sub(r"(?m)^(seeds|expect_nodes) = .*\n", "", config)
        config = config.replace("/etc/rollcall/tls.", f"{self.folder / NODE}/tls.")
        config = config.replace("/etc/rollcall", str(self.folder))
        config = config.replace("/var/lib/rollcall", str(self.folder / "data"))
        (self.folder / "node.toml").write_text(config)

        self.spawn("node", program, "server", "--config", self.folder / "node.toml")
        awaited("the node is ready", lambda: self.request(8081, "/readyz"), START_TIMEOUT_S)

    def start_proxy(self, name: str) -> None:
        config = (self.folder / PROXY / "haproxy.cfg").read_text()
        config = re.sub(r"(?m)^ +(user|group|chroot|log) .*\n", "", config)
        config = config.replace("global\n", "global\n    maxconn 100\n")
        config = config.replace("/etc/haproxy", str(self.folder / PROXY))
        config = config.replace("bind :8883", f"bind {PROXY}:{PORTS[name]}")
        config = config.replace("bind :443", f"bind {PROXY}:{PORTS[name] + 1}")

        if name == "control":
            config = re.sub(r" tcp-ut \w+", "", config)
        if name == "probing":
            options = re.findall(r"`((?:option )?clitcpka[^`]*)`", PAGE.read_text())
            config = config.replace("defaults\n", "defaults\n" + "".join(f"    {one}\n" for one in options))

        (self.folder / f"{name}.cfg").write_text(config)
        self.spawn(name, "haproxy", "-db", "-f", self.folder / f"{name}.cfg")

    def request(self, port: int, path: str, body: bytes | None = None) -> bytes:
        login = base64.b64encode(f"admin:{self.password}".encode()).decode()
        request = urllib.request.Request(f"https://{NODE}:{port}{path}", body, {"Authorization": f"Basic {login}"})
        handlers = urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=self.tls)
        with urllib.request.build_opener(*handlers).open(request, timeout=SOCKET_TIMEOUT_S) as response:
            return response.read()


class Device:
    """An MQTT 3.1.1 client behind a proxy, subscribed to its commands."""

    def __init__(self, site: Site, name: str, proxy: str, keep_alive_s: int, *, is_websocket: bool = False) -> None:
        self.site = site
        self.name = name
        self.is_websocket = is_websocket
        awaited(f"{name} connects", lambda: self.connect(PORTS[proxy] + is_websocket, keep_alive_s), START_TIMEOUT_S)

        self.send(b"\x82", b"\x00\x01" + text(f"commands/{name}") + b"\x00")
        self.receive(b"\x90\x03\x00\x01\x00")

    def connect(self, port: int, keep_alive_s: int) -> bool:
        connection = socket.create_connection((PROXY, port), SOCKET_TIMEOUT_S)
        self.socket = self.site.stack.enter_context(self.site.tls.wrap_socket(connection, server_hostname="localhost"))
        self.port = self.socket.getsockname()[1]

        if self.is_websocket:
            self.socket.sendall(
                b"GET /mqtt HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
                b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: mqtt\r\n"
                b"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
            )
            self.receive(b"\r\n\r\n")

        login = text(self.name) + text("admin") + text(self.site.password)
        self.send(b"\x10", text("MQTT") + b"\x04\xc2" + keep_alive_s.to_bytes(2, "big") + login)
        self.receive(b"\x20\x02\x00\x00")
        return True

    def send(self, header: bytes, body: bytes = b"") -> None:
        packet = header + remaining(len(body)) + body
        if self.is_websocket:
            # One short binary frame, with a mask of zeros.
            packet = bytes([0x82, 0x80 | len(packet), 0, 0, 0, 0]) + packet

        self.socket.sendall(packet)

    def receive(self, expected: bytes) -> None:
        received = b""
        while expected not in received:
            if not (chunk := self.socket.recv(4096)):
                raise ConnectionResetError(f"{self.name} was disconnected")
            received += chunk

    def set_reachable(self, *, is_reachable: bool) -> None:
        run("nft", f"{'delete' if is_reachable else 'add'} element inet drill unreachable {{ {self.port} }}")

    def publish_command(self) -> None:
        self.site.request(8443, f"/topics/commands%2F{self.name}", COMMAND)

    def is_online(self) -> bool:
        return json.loads(self.site.request(8443, f"/client-id/{self.name}/status"))["online"]


def prepare_network() -> None:
    assert [name for _, name in socket.if_nameindex()] == ["lo"], "run this in a new network namespace"
    run("ip", "link", "set", "lo", "up")

    # Packets are dropped on input, because a sender notices a drop on output.
    rules = """table inet drill {
        set unreachable { type inet_service; }
        chain input { type filter hook input priority 0; tcp sport @unreachable drop; tcp dport @unreachable drop; }
    }"""
    run("nft", "-f", "-", input=rules.encode())


def drill(site: Site) -> None:
    commanded = [Device(site, "mqtt", "documented", 0), Device(site, "ws", "documented", 0, is_websocket=True)]
    control = Device(site, "control", "control", 0)
    idle = Device(site, "idle", "documented", 0)
    probed = Device(site, "probed", "probing", 0)
    sleepers = [Device(site, f"nap-{proxy}", proxy, SLEEPER_KEEP_ALIVE_S) for proxy in ("documented", "probing")]

    for device in (*commanded, control, idle, probed, *sleepers):
        device.set_reachable(is_reachable=False)
    for device in (*commanded, control, *sleepers):
        device.publish_command()
    start = time.monotonic()

    time.sleep(SLEEP_S)
    for device in sleepers:
        device.set_reachable(is_reachable=True)
        device.send(PINGREQ)

    for device in sleepers:
        device.socket.settimeout(RETRANSMISSION_TIMEOUT_S)
        device.receive(COMMAND)
        print(f"{device.name} has its command {time.monotonic() - start - SLEEP_S:.0f} s after it woke", flush=True)

    for device in (*commanded, probed):
        timeout_s = start + OFFLINE_TIMEOUT_S - time.monotonic()
        awaited(f"{device.name} is offline", lambda device=device: not device.is_online(), timeout_s, every=1)
        print(f"{device.name} is offline after {time.monotonic() - start:.0f} s", flush=True)

    assert all(device.is_online() for device in sleepers), "a device that slept was disconnected"
    assert control.is_online(), "the device went offline without tcp-ut, so the drill proves nothing"
    assert idle.is_online(), "the manual says that only probes detect an idle device with keep-alive 0"


def main() -> None:
    folder = Path(tempfile.mkdtemp(prefix="rollcall-proxy-"))
    print(f"the logs are in {folder}", flush=True)

    prepare_network()
    with ExitStack() as stack:
        drill(Site(Path(sys.argv[1]).resolve(), folder, stack))


if __name__ == "__main__":
    main()
