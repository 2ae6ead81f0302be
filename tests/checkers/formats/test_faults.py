"""The readers drop the events of the nemesis, but the checks of eventual consistency must know of clock faults."""

import pytest

from splitbrain import check
from splitbrain.checkers.formats.reader import read

OPERATIONS = [("add", "1", "1"), ("read", "nil", "[1]"), ("remove", "1", "1"), ("final-read", "nil", "[1]")]
LINES = {"history.edn": "{{:process {}, :type :{}, :f :{}, :value {}}}\n", "history.txt": "{}\t:{}\t:{}\t{}\n"}


@pytest.mark.parametrize(
    ("name", "fault", "verdict"),
    [
        ("history.edn", "bump", "valid"),
        ("history.edn", "kill", "invalid"),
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
