"""Sends the calls of the Python SDK through the SDK of another language, in a relay process.

A relay reads lines of `SECRET_ID SECRET_KEY ACTION JSON`, and writes the body of each response as one line.
"""

import json
import re
import subprocess
import threading

from tencentcloud.common.exception.tencent_cloud_sdk_exception import TencentCloudSDKException
from tencentcloud.mqtt.v20240516 import models


def check_type(value, declared, path):
    """Python accepts a value of any type, but the models of Go and Java do not."""
    if value is None:
        return
    if declared.startswith("list of "):
        assert isinstance(value, list), (path, value)
        for item in value:
            check_type(item, declared.removeprefix("list of "), path)
    elif model := getattr(models, re.findall(r"\w+", declared)[-1], None):
        for name, field in value.items():
            check_type(field, re.search(f":type {name}: (.*)", model.__init__.__doc__)[1], f"{path}.{name}")
    else:
        assert type(value).__name__ == declared.split()[0], (path, declared, value)


class Relay:
    def __init__(self, command):
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.lock = threading.Lock()

    def call(self, secret_id, secret_key, action, parameters, **_options):
        check_type(parameters, f"{action}Request", action)
        with self.lock:
            print(secret_id, secret_key, action, json.dumps(parameters), file=self.process.stdin, flush=True)
            body = self.process.stdout.readline()
        response = json.loads(body)["Response"]
        if error := response.get("Error"):
            raise TencentCloudSDKException(error.get("Code"), error["Message"], response.get("RequestId"))
        check_type(response, f"{action}Response", action)
        return body
