"""Follow docs/tutorial.md as a reader does: in an empty directory, with a new virtual environment.

Each code block is a step. Its language says what to do with it:

- `python`, `toml`: save it under the name that ends the paragraph before it
- `diff`: apply it to the file that was named last
- `sh`: run it; it must exit with 0, or as a comment such as `<!-- exit code 1 -->` before it says
- `text`: it is a part of the last command's output, so the real output must have lines with the same labels
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from ruamel.yaml import YAML

from splitbrain.harness.environments.local.environment import LocalEnvironment
from support import ROOT

BLOCK = re.compile(r"(?P<prose>.*?)^```(?P<language>\w+)\n(?P<code>.*?)^```", re.MULTILINE | re.DOTALL)
FILE_NAME = re.compile(r"`(\w+\.(?:py|toml))`:$", re.MULTILINE)
EXIT_CODE = re.compile(r"<!-- exit code (\d+) -->")
LABEL = re.compile(r"^[a-z][a-z ]*?(?=  |:)", re.MULTILINE)
WORKFLOW = ".github/workflows/splitbrain-kv.yml"


def apply_diff(diff: str, path: Path) -> None:
    lines = diff.splitlines(keepends=True)
    before, after = ("".join(line[1:] for line in lines if line[0] != sign) for sign in "+-")
    text = path.read_text()
    assert text.count(before) == 1, before
    path.write_text(text.replace(before, after))


def run_commands(commands: str, directory: Path, exit_code: int) -> str:
    """Return the output of a block of commands."""
    commands = commands.replace("/PATH/TO/CHECKOUT", str(ROOT))
    script = f"[ ! -d .venv ] || . .venv/bin/activate\n{commands}"
    python = Path(sys.executable).resolve()  # outside of the virtual environment of the tests
    variables = {**os.environ, "PATH": f"{python.parent}:/usr/sbin:/usr/bin:/sbin:/bin"}
    variables["SPLITBRAIN_COMPILE"] = "never"  # to save time: these histories are short
    done = subprocess.run(
        ["bash", "-ec", script], cwd=directory, env=variables, capture_output=True, text=True, timeout=600
    )
    output = done.stdout + done.stderr
    print(f"$ {commands}{output}")
    assert done.returncode == exit_code, commands
    if exit_code != 0:  # pytest also exits with 1 if the run is unknown
        assert re.search(r"\binvalid: ", output), commands
    return output


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.waits
@pytest.mark.timeout(1800)
def test_the_tutorial_works_as_it_is_written(tmp_path):
    if reason := LocalEnvironment.why_unavailable():
        pytest.skip(reason)
    name = output = ""
    for block in BLOCK.finditer((ROOT / "docs" / "tutorial.md").read_text()):
        name = [name, *FILE_NAME.findall(block["prose"])][-1]
        match block["language"]:
            case "python" | "toml":
                (tmp_path / name).write_text(block["code"])
            case "diff":
                apply_diff(block["code"], tmp_path / name)
            case "sh":
                stated = EXIT_CODE.search(block["prose"])
                output = run_commands(block["code"], tmp_path, int(stated[1]) if stated else 0)
            case language:
                assert language == "text"
                assert set(LABEL.findall(block["code"])) <= set(LABEL.findall(output))

    workflow = YAML(typ="safe").load(tmp_path / WORKFLOW)
    assert "schedule" in workflow["on"]
    assert workflow["jobs"]["campaign"]["steps"][-1]["run"].endswith("pytest test_lost_write.py")
    tracked = run_commands("git ls-files", tmp_path, 0).split()
    assert tracked == [WORKFLOW, ".gitignore", "kv_adapter.py", "kv_campaign.toml", "server.py", "test_lost_write.py"]
    assert not [file for file in tracked if str(tmp_path) in (tmp_path / file).read_text()], "CI has other paths"
