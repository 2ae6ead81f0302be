"""Values that a client recorded in another form are no evidence against the system."""

import pytest

from support.processes import check_command
from support.samples.turns import write_turns

ENQUEUED = [(0, "enqueue", 4, 4), (0, "enqueue", 5, 5)]
BROADCAST = [(0, "broadcast", 7, 7), (1, "broadcast", 8, 8)]
EVENTUAL = ["--consistency", "eventual"]


@pytest.mark.parametrize(
    ("results", "code"), [([[4, 5], []], 254), ([4, [5]], 254), (["4", "5"], 254), ([4, "5"], 1), ([4, 5, [6]], 1)]
)
def test_a_batch_or_text_from_a_queue(results, code, tmp_path):
    path = write_turns(tmp_path / "history.jsonl", *ENQUEUED, *((1, "dequeue", None, result) for result in results))
    assert check_command.run(path, "--model", "total-queue").exit_code == code


@pytest.mark.parametrize(("first", "last", "code"), [([], ["8", "7"], 254), ([7, 8], ["7", 8], 1), ([], [], 1)])
def test_text_in_the_final_reads_of_a_set(first, last, code, tmp_path):
    path = write_turns(tmp_path / "history.jsonl", *BROADCAST, (0, "read", None, first), (0, "read", None, last))
    assert check_command.run(path).exit_code == code


@pytest.mark.parametrize("options", [[], EVENTUAL, ["--init", "0.0"]])
@pytest.mark.parametrize(("total", "code"), [(7.0, 0), (7, 0), (4.0, 1)])
def test_a_counter_takes_integers_with_a_point(total, code, options, tmp_path):
    rows = (0.0, "add", 3.0, None), (1.0, "add", 4.0, None), (1, "read", None, total)
    assert check_command.run(write_turns(tmp_path / "history.jsonl", *rows), *options).exit_code == code


@pytest.mark.parametrize("options", [[], EVENTUAL, ["--isolation", "serializable"], ["--model", "log"]])
def test_an_empty_history_is_unknown(options, tmp_path):
    assert check_command.run(write_turns(tmp_path / "history.jsonl"), *options).exit_code == 2
