"""A real Kafka node on the loopback interface, from the jars and helpers of tests/servers."""

import os
import shutil
import subprocess
from pathlib import Path

from nodes import free_ports

JARS = Path(os.environ.get("ROLLCALL_TEST_SERVERS", "target/servers")).resolve() / "kafka-4.4.0"
HELPERS = [f"tests/servers/java/{name}.java" for name in ("Tool", "KafkaServer")]
JVM_OPTIONS = ["-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData"]
COMPILE_S = 120


def installed():
    return JARS.is_dir() and shutil.which("javac") is not None


class Kafka:
    def __init__(self, folder):
        self.folder, self.process = folder, None
        self.address, controller = (f"127.0.0.1:{port}" for port in free_ports(2))
        self.class_path = f"{folder}/classes:{JARS}/*"
        settings = {
            "process.roles": "broker,controller",
            "node.id": 1,
            "controller.quorum.voters": f"1@{controller}",
            "controller.listener.names": "CONTROLLER",
            "listeners": f"PLAINTEXT://{self.address},CONTROLLER://{controller}",
            "log.dirs": folder / "kafka",
            "log.cleaner.enable": "false",
            # A killed broker can register again only after its session has expired.
            "broker.session.timeout.ms": 3000,
            "broker.heartbeat.interval.ms": 500,
        }
        (folder / "kafka.properties").write_text("".join(f"{key}={value}\n" for key, value in settings.items()))

    def __enter__(self):
        command = ["javac", "-proc:none", "-cp", self.class_path, "-d", self.folder / "classes", *HELPERS]
        subprocess.run(command, check=True, timeout=COMPILE_S)
        self.start()
        return self

    def __exit__(self, *_):
        self.stop()

    def start(self):
        """The server exits when its standard input closes, so it cannot outlive the test."""
        arguments = ["KafkaServer", self.folder / "kafka.properties", "unused", "unused"]
        with open(self.folder / "kafka.log", "ab") as log:
            command = ["java", *JVM_OPTIONS, "-cp", self.class_path, *arguments]
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log, cwd=self.folder)

    def stop(self):
        self.process.kill()
        self.process.communicate()
