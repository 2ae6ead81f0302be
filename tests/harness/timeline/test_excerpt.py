"""The timeline merges faults, elections, exits and the log lines of all nodes in the order of time."""

import json
import re
from pathlib import Path

import pytest

from splitbrain.harness.agent.processes.supervisor import HEAD_BYTES, MAX_LOG_BYTES, shorten_log
from splitbrain.harness.report.page.content import build_report
from splitbrain.harness.timeline.build import timeline
from splitbrain.harness.timeline.excerpt import merge_timeline, select_excerpt
from support.processes.local_commands import run_command
from support.toys import crashing_store

SECOND = 10**9
MARKUP = "<img src=x onerror=alert(1)>"


def write_log(run, node, lines, name="node.log"):
    """Write lines, given with their times in seconds."""
    (run / node).mkdir(exist_ok=True)
    marks, size, path = [], 0, run / node / "log-times.json"
    for time_s, text in lines:
        marks.append((int(time_s * SECOND), size := size + len(text) + 1))
    (run / node / name).write_text("".join(f"{text}\n" for _, text in lines))
    logs = json.loads(path.read_text())["logs"] if path.exists() else {}
    path.write_text(json.dumps({"logs": logs | {name: marks}}))


@pytest.fixture
def run(tmp_path: Path) -> Path:
    """n1 is killed at 2 s, n2 takes over at 3 s and truncates its log, and a write is found to be lost at 6 s."""
    calls = [("write 7", 1), ("read -> null", 6)]
    window = [{"text": text, "process": 0, "call_time": s * SECOND, "return_time": s * SECOND + 1} for text, s in calls]
    check = {"verdict": "invalid", "reason": "lost", "violation": {"rule": "lost write", "window": window}}
    point = {"node": "n1", "name": "after sync log", "path": "log", "time_ns": int(1.9 * SECOND)}
    faults = [{"fault": "kill", "asked": "kill", "resolved": "n1", "begin": 2, "end": 5, "point": point}]
    exits = [{"node": "n1", "time": 5.5, "status": 3, "is_failure": False, "cause": "bad header"}]
    results = {"verdict": "invalid", "reason": "lost", "checks": {"custom": check}, "faults": faults, "exits": exits}
    (tmp_path / "results.json").write_text(json.dumps(results))
    claims = [(0, "n1", 1), (0.5, "n1", 1), (3, "n2", 2)]
    samples = ({"time": int(s * SECOND), "node": n, "state": "up", "leads": True, "term": t} for s, n, t in claims)
    (tmp_path / "status.jsonl").write_text("".join(json.dumps(sample) + "\n" for sample in samples))
    write_log(tmp_path, "n1", [(1.5, MARKUP), (7, "afterwards")])
    write_log(tmp_path, "n2", [(2.5, "a vote")])
    write_log(tmp_path, "n2", [(4, "WARN Truncating log to 3")], name="server.log")
    return tmp_path


def test_everything_is_in_one_order(run):
    entries = list(merge_timeline(run))
    assert [(int(entry.time_s * 10), entry.kind, entry.node) for entry in entries] == [
        *((0, "node", "n1"), (10, "operation", ""), (15, "output", "n1"), (19, "point", "n1"), (20, "fault", "")),
        *((25, "output", "n2"), (30, "node", "n2"), (40, "output", "n2"), (50, "heal", ""), (55, "exit", "n1")),
        *((60, "operation", ""), (60, "violation", ""), (70, "output", "n1")),
    ]
    assert "bad header" in entries[9].text


def test_the_short_timeline_has_the_elections_of_real_nodes(run):
    assert [(entry.node, entry.time_s) for entry in timeline(run) if entry.kind == "node"] == [("n1", 0), ("n2", 3)]


@pytest.mark.integration
def test_a_rare_warning_stands_out_of_many_lines_and_the_rest_is_counted(run):
    kinds = [f"WARN cannot reach {'x' * (number % 40)} {number}" for number in range(50_000)]
    write_log(run, "n2", [(4 + number / 50_000, text) for number, text in enumerate(kinds)])
    excerpt = select_excerpt(run)
    shown = [excerpt.entries[index].text for index in sorted(excerpt.highlights)]
    assert (len(shown) < 30, len(excerpt.entries) < 4000, excerpt.line_count) == (True, True, 50_003)
    assert re.search("leads term 2.*Truncating log.*lost write", " ".join(shown))
    assert "afterwards" not in str(excerpt.entries)
    assert "50,003" in build_report(run).content.timeline


@pytest.mark.integration
def test_lines_keep_their_times_when_the_middle_of_a_log_is_removed(run):
    count = MAX_LOG_BYTES // 1000 + 10
    write_log(run, "n1", [(number, f"{number:0900}" + "x" * 99) for number in range(count)])
    shorten_log(run / "n1" / "node.log")
    whole = [entry for entry in merge_timeline(run) if re.fullmatch(r"n1: \d{900}x{99}", entry.text)]
    assert HEAD_BYTES // 1000 < len(whole) < count
    assert all(int(entry.text[4:904]) == entry.time_s for entry in whole)


def test_a_record_cannot_name_a_file_outside_its_node(run):
    (run / "n1" / "link").symlink_to(run / "results.json")
    (run / "n1" / "log-times.json").write_text(json.dumps({"logs": {"../results.json": [], "link": [], "..": []}}))
    assert "verdict" not in str(list(merge_timeline(run)))


@pytest.mark.integration
def test_the_command_prints_the_lines_of_real_nodes_between_their_starts_and_exits(tmp_path):
    noisy = """
class Noisy(CrashingStore):
    logs = ("node.log", "own.log")

    def command(self, node, nodes):
        return ["sh", "-c", 'echo hello; echo again >> own.log; exec "$@"', "sh", *super().command(node, nodes)]
"""
    (tmp_path / "noisy.py").write_text(Path(crashing_store.__file__).read_text() + noisy)
    (tmp_path / "steps.toml").write_text('steps = ["wait up to 20s for an update", "start kill on n1", "stop kill"]')
    options = "--system noisy.py:Noisy --env local --nodes 1 --scenario steps.toml --time-limit 0.1 --directory run"
    done = run_command(tmp_path, "run", *options.split())
    assert (done.returncode, "\nerrors" in done.stdout) == (0, False), done.stdout
    entries = json.loads(run_command(tmp_path, "show", "run", "--timeline", "--json").stdout)["timeline"]
    for line in ("n1: hello", "n1/own.log: again"):
        order = [e["kind"] for e in entries if e["kind"] in ("node", "exit") or e["text"] == line]
        assert order == ["node", "output", "exit", "node", "output"]
    assert len(run_command(tmp_path, "show", "run", "--timeline").stdout.splitlines()) == len(entries)
