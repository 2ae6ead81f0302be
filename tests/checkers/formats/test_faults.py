"""The readers drop the events of the nemesis, but the checks of eventual consistency must know of clock faults."""

import pytest

from splitbrain import check
from splitbrain.checkers.formats.reader import read
from splitbrain.harness.cli import call

OPERATIONS = [("add", "1", "1"), ("read", "nil", "[1]"), ("remove", "1", "1"), ("final-read", "nil", "[1]")]
LINES = {"history.edn": "{{:process {}, :type :{}, :f :{}, :value {}}}\n", "history.txt": "{}\t:{}\t:{}\t{}\n"}


@pytest.mark.parametrize(
    ("name", "fault", "verdict"),
    [
        ("history.edn", "bump", "valid"),
        ("history.edn", "kill", "invalid"),
        ("history.edn", "bump-epoch", "invalid"),
        ("history.edn", "start-bump", "invalid"),
        ("history.txt", "strobe-clock", "valid"),
        ("history.txt", None, "invalid"),
    ],
)
def test_a_delete_may_lose_only_after_a_clock_fault(tmp_path, name, fault, verdict):
    events = [(":nemesis", "info", fault, "nil")] if fault else []
    for f, argument, result in OPERATIONS:
        events += [(0, "invoke", f, argument), (0, "ok", f, result)]
    path = tmp_path / name
    path.write_text("".join(LINES[name].format(*event) for event in events))
    assert check(read(path), "set", consistency="eventual").verdict == verdict


@pytest.mark.parametrize(("fault", "exit_code"), [("bump", 0), ("kill", 1)])
def test_a_clock_fault_still_counts_when_tied_times_are_put_in_order(tmp_path, fault, exit_code):
    lines = [f"{{:process :nemesis, :type :info, :f :{fault}, :time 0}}"]
    operations = [(0, 10 * number, *operation) for number, operation in enumerate(OPERATIONS, 1)]
    # Both processes end an operation and begin another at the same time.
    operations += [(process, time, "read", "nil", "[]") for process in (1, 2) for time in (1, 2)]
    for process, time, f, argument, result in operations:
        lines.append(f"{{:process {process}, :type :invoke, :f :{f}, :value {argument}, :time {time}}}")
        lines.append(f"{{:process {process}, :type :ok, :f :{f}, :value {result}, :time {time + 1}}}")
    path = tmp_path / "history.edn"
    path.write_text("\n".join(lines))
    assert call(["check", str(path), "--model", "set", "--consistency", "eventual", "--order", "time"]) == exit_code
