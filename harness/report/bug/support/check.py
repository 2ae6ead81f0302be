"""Watch and ask the nodes that reproduce.sh has started, and say whether they show the failure in failure.json.

Only the failure of the test counts. A node that fails in another way may just lack a file on this machine.
"""

from __future__ import annotations

import json
import os
import re
import sys
import threading
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from .answers import Answer, Expectation
from .clients import STATE, STATUS, Call, CannotAskError, Client, Node, StartHook, create_clients

NOT_REPRODUCED = 0
REPRODUCED = 1
INCONCLUSIVE = 2
LABELS = {NOT_REPRODUCED: "Not reproduced", REPRODUCED: "Reproduced", INCONCLUSIVE: "Inconclusive"}

_POLL_S = 0.05
_RETRY_S = 0.2
_HANG_S = 3.0
_MAX_LOG_BYTES = 1 << 20
_QUOTED_LINES = 12
_MAX_FATAL_LINES = 60
_MAX_LISTED_PROBLEMS = 5
_REFUSED = "(?i)refused|Errno 111"
_KINDS_OF_ERROR = ("(?i)timed out|timeout|deadline", _REFUSED)
"""Each library has its own words for these."""
_DATE_WORDS = "Mon Tue Wed Thu Fri Sat Sun Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec AM PM UTC"


class Symptom(NamedTuple):
    """How the failure showed in the test. The fields that are set must all match.

    - A node exits with the `exit_status`, and prints a line with the words of `line`.
    - The nodes `silent` never complete the `calls`, and fail with the same kind of `error`.
    - The answer to the first call breaks the `expectation`, with one of the `problems` if any are known.
    - The nodes disagree on that answer, although they `must_agree`.
    - Some node's answer to the second call meets the `control`. It is about a key that survived in the test, and so
      tells a lost update from a node that has not loaded its data at all.

    Nodes get `limit_s` to answer, and are watched for `settle_s` more. A `doubt` says why a match would prove nothing.
    If the wrong value `may_be_overwritten` in the saved data, then a right answer proves nothing either.
    """

    calls: Sequence[Call]
    limit_s: float
    settle_s: float
    exit_status: int | None = None
    line: str | None = None
    silent: Sequence[str] = ()
    error: str | None = None
    expectation: Expectation | None = None
    problems: Sequence[str] = ()
    must_agree: bool = False
    control: Expectation | None = None
    doubt: str | None = None
    may_be_overwritten: bool = False

    @property
    def is_fatal(self) -> bool:
        return self.exit_status is not None or self.line is not None

    def describe_expected(self) -> str:
        if self.expectation is not None:
            agreement = ", and the same at every node" if self.must_agree else ""
            control = f"; as a control, {self.calls[1]} returns {self.control}" if self.control else ""
            return f"{self.calls[0]} returns {self.expectation}{agreement}{control}"
        if self.line is not None and self.exit_status is None:
            return "no node logs a fatal error"
        return "every node keeps running, and answers"


class Verdict(NamedTuple):
    status: int
    reason: str


class Observer:
    """What one node has done so far. A thread keeps asking it, since a call may block for ever."""

    def __init__(self, name: str, logs: Sequence[str]) -> None:
        self.name = name
        self._logs = logs
        self._searched_bytes = dict.fromkeys(logs, 0)
        self._fatal_place: tuple[Path, int] | None = None
        self.answers: list[Answer] = []
        """The answers to the calls of the last round in which all succeeded."""
        self.error = "no reply"
        self.cannot_ask = False
        self._pending: tuple[Call, float] | None = None

    def _finish_start(self, hook: StartHook) -> None:
        """Call the hook until it succeeds. Its failure says nothing about the node, unless that does not listen."""
        self.error = "after_start did not return"
        self.cannot_ask = True
        while True:
            try:
                hook.call()
            except Exception as error:  # noqa: BLE001 - the node may still be starting
                self.error = f"after_start failed: {_describe_exception(error)}"
                self.cannot_ask = not (re.search(_REFUSED, self.error) and hook.is_port_closed())
                time.sleep(_RETRY_S)
            else:
                self.error = "no reply"
                self.cannot_ask = False
                return

    def keep_asking(self, client: Client, hook: StartHook | None, calls: Sequence[Call]) -> None:
        if hook is not None:
            self._finish_start(hook)
        while True:
            answers = []
            try:
                for call in calls:
                    self._pending = call, time.monotonic()
                    answers.append(client.ask(call))
                self.answers = answers
                self.cannot_ask = False
            except Exception as error:  # noqa: BLE001 - the node may still be starting
                self.cannot_ask = isinstance(error, CannotAskError)
                self.error = f"{call} failed: {_describe_exception(error)}"
            self._pending = None
            time.sleep(_RETRY_S)

    def describe_error(self) -> str:
        """Return why the node does not answer. A call that hangs says more than the error before it."""
        if pending := self._pending:
            call, began_s = pending
            if time.monotonic() - began_s > _HANG_S:
                return f"{call} timed out"
        return self.error

    def read_statuses(self, kind: str) -> list[int]:
        """Return the exit statuses that cluster.sh has noted: of the set-up if `prepared`, of processes if `exits`."""
        return [int(status) for status in _read_end(STATE / f"{self.name}.{kind}").split()]

    def read_log(self) -> list[str]:
        return [line for log in self._logs for line in _read_end(Path(self.name, log)).splitlines()]

    def find_fatal_lines(self, wanted: str) -> tuple[list[str], int] | None:
        """Return the lines around one that is like the wanted line, and its index. Each byte is searched only once."""
        for log in self._logs:
            if self._fatal_place is None:
                self._search(log, wanted)
        if self._fatal_place is None:
            return None
        path, offset = self._fatal_place
        lines = _read_chunk(path, offset).decode(errors="replace").splitlines()
        index = find_similar_line(wanted, lines)
        return None if index is None else (lines, index)

    def _search(self, log: str, wanted: str) -> None:
        path = Path(self.name, log)
        size = path.stat().st_size if path.exists() else 0
        offset = self._searched_bytes[log] if self._searched_bytes[log] <= size else 0  # the node may have emptied it
        while offset < size and (chunk := _read_chunk(path, offset)):
            if find_similar_line(wanted, chunk.decode(errors="replace").splitlines()) is not None:
                self._fatal_place = path, offset
                return
            if not chunk.endswith(b"\n"):  # the rest of its last line is still to come
                offset += chunk.rfind(b"\n") + 1
                break
            offset += len(chunk)
        self._searched_bytes[log] = offset


def _read_chunk(path: Path, offset: int) -> bytes:
    """Return a part of a file, which ends with a whole line or with the file."""
    with path.open("rb") as file:
        file.seek(offset)
        return file.read(_MAX_LOG_BYTES) + file.readline()


def _describe_exception(error: Exception) -> str:
    return " ".join(str(error).split())[:300] or type(error).__name__


def _read_end(path: Path) -> str:
    try:
        with path.open("rb") as file:
            file.seek(max(0, path.stat().st_size - _MAX_LOG_BYTES))
            return file.read().decode(errors="replace")
    except FileNotFoundError:
        return ""


def find_similar_line(wanted: str, lines: Sequence[str]) -> int | None:
    """Return the index of the last line with the wanted words, in order. Numbers, paths and dates may differ."""
    words = _list_words(wanted)
    text = "\n".join(lines)
    if not all(word in text for word in words):  # this is much faster than a look at each line
        return None
    for index in reversed(range(len(lines))):
        if not words and _mask_numbers(wanted) not in _mask_numbers(lines[index]):
            continue  # a line such as `E1234 wal.c:17` has no plain word
        if all(word in lines[index] for word in words):
            remaining = iter(_list_words(lines[index]))
            if all(word in remaining for word in words):
                return index
    return None


def _mask_numbers(line: str) -> str:
    return re.sub(r"\d+", "0", line)


def _list_words(line: str) -> list[str]:
    # A colour code, as it is or escaped, would otherwise become part of the word after it.
    plain = re.sub(r"(\x1b|\\x1b)\[[\d;]*m|\\[tnr]", " ", line)
    tokens = re.findall(r"[\w/$]+(?:[.-][\w/]+)*", plain)
    return [token for token in tokens if not re.search(r"[\d/$]", token) and token not in _DATE_WORDS.split()]


# -- the verdict


def _find_fatal_event(symptom: Symptom, observers: Sequence[Observer]) -> str | None:
    """Describe the exit or the log line of the symptom, if a node has had it."""
    for observer in observers:
        events = []
        if symptom.exit_status is not None:
            if symptom.exit_status not in observer.read_statuses("exits"):
                continue
            events.append(f"exited with status {symptom.exit_status}")
        if symptom.line is not None:
            excerpt = observer.find_fatal_lines(symptom.line)
            if excerpt is None:
                continue
            lines, index = excerpt
            events.append(f"printed: {lines[index].strip()[:300]}")
        if events:
            return f"{observer.name} {', and '.join(events)}"
    return None


def _collect_answers(symptom: Symptom, observers: Sequence[Observer]) -> dict[str, Answer]:
    """Return the answer to the first call, by who gave it."""
    expectation = symptom.expectation or Expectation()
    answers = {each.name: expectation.abbreviate(each.answers[0]) for each in observers if each.answers}
    if symptom.calls[0].form != "drained" or len(observers) == 1:
        return answers
    if len(answers) < len(observers):
        return {}  # a silent node may have taken an element
    # Each element of a queue goes to only one of the nodes.
    elements = [element for answer in answers.values() for element in answer.value or ()]
    return {"all nodes together": Answer(elements)}


def _judge_answers(symptom: Symptom, observers: Sequence[Observer]) -> Verdict | None:
    """Return the verdict on the wrong answers, if there are any."""
    if symptom.expectation is None:
        return None
    if symptom.control is not None:
        controls = [symptom.control.abbreviate(observer.answers[1]) for observer in observers if observer.answers]
        if controls and all(map(symptom.control.find_problems, controls)):
            problem = f"{symptom.calls[1]} returned {controls[0]}, although that key survived the test"
            return Verdict(INCONCLUSIVE, f"{problem}; the nodes may keep data outside the directory that was saved")

    verdict = None
    answers = _collect_answers(symptom, observers)
    for source, answer in answers.items():
        problems = symptom.expectation.find_problems(answer)
        same = [problem for problem in problems if problem in symptom.problems or not symptom.problems]
        subject = f"the answer of {source} to {symptom.calls[0]}"
        if same:
            return Verdict(REPRODUCED, f"{subject} {', '.join(same[:_MAX_LISTED_PROBLEMS])}")
        if problems:
            verdict = Verdict(INCONCLUSIVE, f"{subject} {problems[0]}, but the test had another failure")
    if symptom.must_agree and len({repr(answer.value) for answer in answers.values()}) > 1:
        return Verdict(REPRODUCED, "the nodes disagree")
    return verdict


def _judge_silence(symptom: Symptom, errors: Sequence[str]) -> Verdict:
    summary = f"{', '.join(symptom.silent)} did not serve within {symptom.limit_s:g} s"
    for error in errors:
        if symptom.error is None or _is_same_error(symptom.error, error):
            return Verdict(REPRODUCED, f"{summary}: {error}")
    return Verdict(INCONCLUSIVE, f"{summary}: {errors[0]}; but the error in the test was: {symptom.error}")


def _is_same_error(wanted: str, error: str) -> bool:
    if any(re.search(kind, wanted) and re.search(kind, error) for kind in _KINDS_OF_ERROR):
        return True
    return find_similar_line(wanted, [error]) is not None


def judge(symptom: Symptom, observers: Sequence[Observer]) -> Verdict:
    verdict = _judge_observations(symptom, observers)
    if symptom.doubt and verdict.status != INCONCLUSIVE:
        return Verdict(INCONCLUSIVE, f"{verdict.reason}; but that proves nothing, since {symptom.doubt}")
    return verdict


def _judge_observations(symptom: Symptom, observers: Sequence[Observer]) -> Verdict:
    if event := _find_fatal_event(symptom, observers):
        return Verdict(REPRODUCED, event)
    for observer in observers:
        if observer.read_statuses("prepared") != [0]:
            return Verdict(INCONCLUSIVE, f"{observer.name} could not be set up")
        if statuses := observer.read_statuses("exits"):
            return Verdict(INCONCLUSIVE, f"{observer.name} exited with status {statuses[0]}, unlike in the test")
    if verdict := _judge_answers(symptom, observers):
        return verdict

    silent = {observer.name: observer for observer in observers if not observer.answers}
    for observer in silent.values():
        if observer.cannot_ask:
            return Verdict(INCONCLUSIVE, f"{observer.name} could not be asked: {observer.error}")
    if symptom.silent and all(name in silent for name in symptom.silent):
        return _judge_silence(symptom, [silent[name].describe_error() for name in symptom.silent])
    if silent:
        return Verdict(INCONCLUSIVE, f"{', '.join(silent)} did not answer")
    if symptom.may_be_overwritten:
        return Verdict(INCONCLUSIVE, "the nodes answered as expected, but their data has a later update of that key")
    return Verdict(NOT_REPRODUCED, "the nodes answered as expected")


# -- waiting and printing


def _wait_for_setup(symptom: Symptom, observers: Sequence[Observer], limit_s: float) -> bool:
    """Return whether all nodes were started. One may wait in vain for another, which has already failed."""
    deadline_s = time.monotonic() + limit_s
    while time.monotonic() < deadline_s and not _find_fatal_event(symptom, observers):
        statuses = [status for observer in observers for status in observer.read_statuses("prepared")]
        if any(statuses):
            return False
        if len(statuses) == len(observers):
            return True
        time.sleep(_POLL_S)
    return False


def _start_asking(failure: Mapping[str, Any], symptom: Symptom, observers: Sequence[Observer]) -> bool:
    """Return whether there are clients to ask with."""
    nodes = []
    for fields in failure["nodes"]:
        directory = os.path.abspath(fields["name"])
        nodes.append(Node(**fields, directory=directory, data=f"{directory}/data", log=f"{directory}/node.log"))
    try:
        clients = create_clients(json.loads(Path("client.json").read_text(encoding="utf-8")), nodes)
    except CannotAskError as error:
        for observer in observers:
            observer.error = str(error)
            observer.cannot_ask = True
        return False
    for index, observer in enumerate(observers):
        threading.Thread(target=observer.keep_asking, args=(*clients[index], symptom.calls), daemon=True).start()
    return True


def _watch(symptom: Symptom, observers: Sequence[Observer]) -> None:
    """Wait until the verdict is clear. A wrong answer counts only if it lasts, since a replica may be catching up."""
    deadline_s = time.monotonic() + symptom.limit_s
    is_settling = False
    while time.monotonic() < deadline_s and not _find_fatal_event(symptom, observers):
        running = [observer for observer in observers if not observer.read_statuses("exits")]
        if not running or (len(running) < len(observers) and not symptom.is_fatal):
            return
        if not is_settling and all(observer.answers for observer in running):
            is_settling = True
            deadline_s = time.monotonic() + symptom.settle_s
        time.sleep(_POLL_S)


def _print_answers(symptom: Symptom, observer: Observer) -> None:
    statuses = observer.read_statuses("exits")
    if statuses:
        print(f"{observer.name}: exited with status {statuses[0]}")
    elif not observer.answers:
        print(f"{observer.name}: {observer.describe_error()}")
    else:
        for index, answer in enumerate(observer.answers):
            call = symptom.calls[index]
            expectation = (symptom.control if index else symptom.expectation) or Expectation()
            outcome = "is ready" if call.method == STATUS else f"{call} returned {expectation.abbreviate(answer)}"
            print(f"{observer.name}: {outcome}")


def _print_log(symptom: Symptom, observer: Observer, verdict: Verdict) -> None:
    """Print the part of the log that shows the failure, or that may say why the node does not serve."""
    is_bystander = symptom.is_fatal and verdict.status == REPRODUCED
    if symptom.line is not None and (excerpt := observer.find_fatal_lines(symptom.line)):
        lines, fatal_index = excerpt
        # A backtrace may follow, after a dump of the registers.
        quoted = lines[max(0, fatal_index - 2) :][:_MAX_FATAL_LINES]
    elif observer.read_statuses("exits") or not (observer.answers or is_bystander):
        quoted = observer.read_log()[-_QUOTED_LINES:]
    else:
        quoted = []
    for line in quoted:
        print(f"    {line[:400]}")


def _decode_symptom(fields: Mapping[str, Any]) -> Symptom:
    calls = [Call(**call) for call in fields["calls"]]
    expectations = {name: Expectation(**fields[name]) for name in ("expectation", "control") if fields[name]}
    return Symptom(**{**fields, "calls": calls, **expectations})


def main() -> None:
    failure = json.loads(Path("failure.json").read_text(encoding="utf-8"))
    symptom = _decode_symptom(failure["symptom"])
    observers = [Observer(node["name"], failure["logs"]) for node in failure["nodes"]]
    print(f"Expected: {symptom.describe_expected()}", flush=True)
    if _wait_for_setup(symptom, observers, failure["setup_limit_s"]):
        has_clients = _start_asking(failure, symptom, observers)
        if has_clients or symptom.is_fatal:
            _watch(symptom, observers)

    verdict = judge(symptom, observers)
    print(_read_end(STATE / "note"), end="")
    for observer in observers:
        _print_answers(symptom, observer)
        _print_log(symptom, observer, verdict)
    other_images = _read_end(STATE / "other-images").splitlines()
    print(f"{LABELS[verdict.status]}: {'; '.join([verdict.reason, *other_images])}")
    (STATE / "verdict").write_text(str(verdict.status))


if __name__ == "__main__":
    try:
        main()
    except OSError as problem:  # such as a log that only the node's user may read
        print(f"{LABELS[INCONCLUSIVE]}: {problem}")
    sys.stdout.flush()
    os._exit(0)  # a client library may have threads that never end
