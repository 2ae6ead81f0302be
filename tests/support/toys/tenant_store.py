"""A set that is kept in a helper, with secrets in its variables, settings, files, paths and keys."""

import os
import sys
from pathlib import Path

import splitbrain

PROGRAMS = Path(__file__).with_name("tenant_programs.py")
CONFIGURATION = Path(__file__).with_name("kv.conf")


class Complaint(splitbrain.Check):
    def check(self, history, logs, nodes):
        return [splitbrain.Failure(f"cannot log in with {CONFIGURATION.read_text().split()[-1]}", logs["n1"])]


class Tenant(splitbrain.System):
    workloads = ("set",)
    operation_timeout_s = 4
    recovery_timeout_s = 5
    checks = (Complaint,)
    settings = {"tenant": ["none", os.environ.get("TENANT_TOKEN", "")]}  # noqa: RUF012
    helpers = {"db": splitbrain.Helper([sys.executable, str(PROGRAMS), "helper"], port=9000)}  # noqa: RUF012

    def variables(self, node, nodes):
        return {"TENANT_TOKEN": self.tuning["tenant"], "ACCESS_KEY": os.environ["ACCESS_KEY"]}

    def files(self, node, nodes):
        return {"server.py": PROGRAMS.read_text(), "kv.conf": CONFIGURATION.read_text()}

    def command(self, node, nodes):
        return [node.python, "server.py", "server", str(node.port), node.data, node.helpers["db"].address]
