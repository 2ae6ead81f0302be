"""The secrets of a Compose project are found wherever it keeps them."""

import json

import pytest

from splitbrain.harness.compose.system import load_system
from splitbrain.harness.safety.matching import Matcher
from splitbrain.harness.systems.values import gather_run_values
from support.machines.compose import require_compose

FILES = {
    ".env": 'BARE=Bare-7391 # a note\nexport QUOTED_PW="Quo\\"ted\\$7391"\nSINGLE=\'Sin$gle-7391\'\nSHORT=Sh0rt\n',
    "kv.env": "LICENCE=env file&7391\n",
    "licence.txt": "swordfish\n",
    "kv.conf": "requirepass Mounted-7391\n",
}
PEERS = "kv=http://kv:2380,other=http://other:2380"
PROJECT = {
    "x-splitbrain": {"nodes": ["kv"], "port": 7000, "client": "client --token Client-7391"},
    "services": {
        "kv": {
            "image": "kv",
            "command": ["kv", "$BARE", "${UNSET_PW:-Default-7391}", "--password", "Command 7391"],
            "env_file": "kv.env",
            "environment": {"PEERS": PEERS, "KV_AUTH": "app/Literal-7391"},
            "secrets": ["licence", "short"],
            "configs": ["inline"],
            "volumes": ["./kv.conf:/kv.conf:ro"],
        },
        "helper": {
            "build": {"context": ".", "args": {"NPM_TOKEN": "Build-7391"}},
            "environment": {"URL": "kv://app:Hel%26per-7391@kv"},
            "healthcheck": {"test": ["CMD", "redis-cli", "-a", "Health-7391", "ping"]},
        },
    },
    "secrets": {"licence": {"file": "licence.txt"}, "short": {"environment": "SHORT"}},
    "configs": {"inline": {"content": "password: Config-7391"}},
}
MADE_UP = [
    *("Bare-7391", 'Quo"ted$7391', "Sin$gle-7391", "Sh0rt", "env file&7391", "swordfish", "Mounted-7391"),
    *("Client-7391", "Default-7391", "Command 7391", "Literal-7391", "Build-7391", "Hel&per-7391", "Health-7391"),
    "Config-7391",
]


@pytest.mark.integration
def test_every_source_is_covered_and_settings_are_left_alone(tmp_path):
    require_compose()
    for name, text in {**FILES, "compose.yml": json.dumps(PROJECT)}.items():
        (tmp_path / name).write_text(text)
    system = load_system(str(tmp_path / "compose.yml"))()
    matcher = Matcher(gather_run_values(system, ["kv"], tmp_path / "run").values)
    line = " ".join([*MADE_UP, PEERS])
    assert [line[match.start : match.end] for match in matcher.find(line)] == MADE_UP
