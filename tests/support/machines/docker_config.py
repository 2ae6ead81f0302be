"""Docker's settings of a made-up user, with credential helpers that note each call."""

import json
import os

PROXY = "http://127.0.0.1:9"
PROXIES = {"default": {"httpProxy": PROXY, "httpsProxy": PROXY, "allProxy": PROXY, "noProxy": "localhost"}}

_HELPERS = {
    "expired": "echo 'the token has expired'; echo 'see the manual' >&2; exit 1",
    "garbled": "echo Made-up-password",
    "empty": "echo 'credentials not found in native keychain'; exit 1",
    "valid": """echo '{"Username": "me", "Secret": "Made-up-password"}'""",
    "token": """echo '{"Username": "<token>", "Secret": "Made-up-token"}'""",
}


class DockerConfig:
    def __init__(self, directory, monkeypatch):
        self.directory = directory / "docker-config"
        self._calls = directory / "helper-calls"
        self._calls.touch()
        programs = self.directory / "bin"
        programs.mkdir(parents=True)
        for name, script in _HELPERS.items():
            program = programs / f"docker-credential-{name}"
            program.write_text(f'#!/bin/sh\necho "$1 $(cat)" >>{self._calls}\n{script}\n')
            program.chmod(0o755)
        monkeypatch.setenv("PATH", f"{programs}:{os.environ['PATH']}")
        monkeypatch.setenv("DOCKER_CONFIG", str(self.directory))

    def write(self, **settings):
        (self.directory / "config.json").write_text(json.dumps(settings))

    def list_helper_calls(self):
        return self._calls.read_text().splitlines()
