"""The user's proxies in the process that runs the clients."""

import json
import os
import subprocess
import sys

import pytest

from support.machines.docker_config import PROXY

PROGRAM = """
import asyncio, json, os, subprocess, urllib.request
from splitbrain.harness.environments.real.tasks import run_program
from splitbrain.harness.nodes.proxies import ignore_proxies

ignore_proxies()
ignore_proxies()
show = ["sh", "-c", 'echo "$http_proxy $no_proxy $NO_PROXY"']
print(json.dumps({
    "is_bypassed": bool(urllib.request.proxy_bypass("10.0.0.1")),
    "adapter": os.environ["http_proxy"],
    "child": subprocess.check_output(show, text=True).split(),
    "download": asyncio.run(run_program(*show, deadline_s=60)).split(),
}))
"""


@pytest.mark.integration
def test_clients_bypass_a_proxy_that_downloads_still_get():
    variables = {"PATH": os.environ["PATH"], "http_proxy": PROXY, "no_proxy": "localhost"}
    seen = json.loads(subprocess.check_output([sys.executable, "-c", PROGRAM], env=variables, timeout=120))
    assert seen == {"is_bypassed": True, "adapter": PROXY, "child": ["*", "*"], "download": [PROXY, "localhost"]}
