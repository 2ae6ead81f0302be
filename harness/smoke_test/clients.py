"""The smoke test steps that call client methods. Only the last step injects a fault."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from contextlib import closing
from itertools import pairwise

from splitbrain.checkers.budget import Budget
from splitbrain.checkers.history import Event, History
from splitbrain.checkers.history.display import ERASE
from splitbrain.checkers.models.properties import EVENTUAL
from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.recovery import describe_failure, doubt_silence
from splitbrain.harness.checks.topology import describe_topology, format_declaration
from splitbrain.harness.clients.base import (
    ANSWERS,
    Definite,
    Indefinite,
    Mismatch,
    Versioned,
    is_answer,
    is_mismatch,
    is_timeout_error,
)
from splitbrain.harness.environments.base import Deployment, Node
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nodes.timeouts import describe_setting
from splitbrain.harness.smoke_test.adapter import find_blocking, short_repr, use_and_close_client
from splitbrain.harness.smoke_test.cluster import Fixture, without_version
from splitbrain.harness.smoke_test.conflicts import count_overlaps, list_completions
from splitbrain.harness.smoke_test.definite import suggest_definite
from splitbrain.harness.smoke_test.errors import NotApplicable, StepFailed, StepSkipped
from splitbrain.harness.systems.base import System
from splitbrain.harness.workloads import WORKLOADS

_ROUNDS = 3
_REREAD_DELAY_S = 1.0
_CHECK_BUDGET_S = 5.0
_CONCURRENCY_HINT = "with concurrent clients (do they share a connection?)"
_MAX_ERROR_SHARE = 0.1
"""The share of calls that may fail without any fault, since some systems occasionally elect a new leader."""


async def check_read(fixture: Fixture) -> str:
    """Check that reading a key that was never written returns None. Return the step's message."""
    answer = await fixture.call(fixture.test.nodes[0], "read", fixture.scratch_key())  # no step has written yet
    if without_version(answer) is not None:
        raise StepFailed(f"`read` returned {short_repr(answer)} for a key that was never written; return None")
    return "reading a key that was never written returns None"


async def check_write(fixture: Fixture) -> str:
    """Check that a write succeeds within the operation timeout. Return a message with its duration.

    A result of False fails the step, since a run would count it as a success.
    """
    key = fixture.scratch_key()
    began_ns = fixture.environment.now_ns()
    try:
        answer = await fixture.call(fixture.test.nodes[0], "write", key, 1)
    except StepFailed as failure:
        if fixture.padding is None:
            raise
        raise StepFailed(f"{failure}; note that with `max_value_bytes`, values are strings") from failure
    took_s = (fixture.environment.now_ns() - began_ns) / 1e9
    limit_s = fixture.test.operation_timeout_s
    if answer is False:
        raise StepFailed("`write` returned False, which counts as success; raise an exception if a write fails")
    if took_s > limit_s:
        problem = f"`write` took {took_s:.1f} s, but calls time out after {limit_s:g} s in a run"
        raise StepFailed(f"{problem}; raise {describe_setting('operation_timeout')}")
    return f"a write took {took_s * 1e3:.0f} ms"


async def check_read_back(fixture: Fixture) -> str:
    """Write through each node in turn, and immediately read the value back through every node.

    Stores `fixture.versions` and `fixture.last_written` for later steps.
    """
    key = fixture.new_key()
    nodes = fixture.test.nodes
    value = 0
    rounds = 1 if fixture.may_lag else _ROUNDS
    for number in range(rounds * len(nodes)):
        writer = nodes[number % len(nodes)]
        value = value + 1
        written = await fixture.call(writer, "write", key, value)
        answers = {reader: await fixture.read_register(reader, key, value) for reader in nodes}
        for reader, answer in answers.items():
            if (actual := without_version(answer)) != value or type(actual) is not int:
                raise StepFailed(await _diagnose_wrong_read(fixture, key, value, writer, reader, actual))
        fixture.versions.append(
            next((reply.version for reply in (written, *answers.values()) if isinstance(reply, Versioned)), None)
        )
    fixture.last_written = key, value
    return f"every node returned each of the {value} values written"


async def _diagnose_wrong_read(
    fixture: Fixture, key: int, value: int, writer: Node, reader: Node, actual: object
) -> str:
    """Explain why a node did not return the written value. Reads again after a delay, to detect replication lag."""
    returned = short_repr(actual)
    if actual is not None and type(actual) is not int:
        return f"`read` returned {returned} instead of {value}; return values exactly as they were written"
    if fixture.system.promised_consistency == EVENTUAL and not fixture.may_lag:
        hint = f"{fixture.workload.name} allows no stale reads, so list eventual-register in `workloads` instead"
        return f"`read` on {reader} returned {returned} after a `write` of {value}; {hint}"
    if reader == writer:
        return f"`read` returned {returned} after a `write` of {value}; does `write` return before it is done?"
    problem = f"`read` on {reader} returned {returned} after a `write` of {value} on {writer}"
    if fixture.may_lag:
        return f"{problem}, and did not catch up; join the nodes in `command` or `form`, or use --nodes 1"
    await fixture.environment.sleep(_REREAD_DELAY_S)
    if without_version(await fixture.call(reader, "read", key)) == value:
        return f"{problem}, and the right value later; `write` returns too early, or `read` uses a stale replica"
    return f"{problem}, even {_REREAD_DELAY_S:g} s later; join the nodes in `command` or `form`, or use --nodes 1"


async def check_cas(fixture: Fixture) -> str:
    """Call `cas` on a key that was never written, then with the current value, then with an outdated value."""
    key = fixture.new_key()
    node = fixture.test.nodes[0]
    for old, new, expected, should_succeed in ((None, 1, 1, True), (1, 2, 2, True), (1, 3, 2, False)):
        answer = await fixture.call(node, "cas", key, old, new)
        if not isinstance(answer, bool | Versioned | Mismatch):
            hint = "return True if it succeeded, and False or a Mismatch if not"
            raise StepFailed(f"`cas` returned {short_repr(answer)}; {hint}")
        outcome = f"`cas` from {old} to {new} returned {short_repr(answer)}"
        before = {1: "was never written", 2: "was 1", 3: "was 2"}[new]
        has_succeeded = not is_mismatch(answer)
        if has_succeeded != should_succeed:
            raise StepFailed(f"{outcome} although the key {before}")
        if (actual := without_version(await fixture.call(node, "read", key))) != expected:
            raise StepFailed(f"{outcome} while the key {before}, and then `read` returned {short_repr(actual)}")
    return "`cas` succeeds only if the key has the expected value"


async def check_versions(fixture: Fixture) -> str:
    """Check that the versions seen by the `read back` step are increasing integers.

    Raises `NotApplicable` if clients return no versions.
    """
    if fixture.test.consistency == EVENTUAL:
        raise NotApplicable("versions are not checked under eventual consistency")
    versions = fixture.versions
    if not versions or set(versions) == {None}:
        raise NotApplicable("clients return no versions; returning `Versioned(value, version)` finds more violations")
    if invalid := [version for version in versions if type(version) is not int]:
        raise StepFailed(f"a version was {short_repr(invalid[0])}; it must be an integer that grows with each update")
    if pair := next(((old, new) for old, new in pairwise(versions) if old >= new), None):  # type: ignore[operator]  # they are numbers
        raise StepFailed(f"version {pair[1]} came after version {pair[0]}; it must grow with each update of the key")
    return f"the version increased with each of {len(versions)} updates"


async def check_topology(fixture: Fixture) -> str:
    """Find out which nodes serve a key, as a run does before its first fault, and return the line that declares it."""
    if len(fixture.test.nodes) == 1:
        return "the only node serves every key"
    with closing(fixture.competition) as competition:
        try:
            topology = await competition.learn_topology()
        except EnvironmentFailure as failure:
            raise StepFailed(str(failure)) from None
    if topology is None or not topology.rows:
        raise StepSkipped("a custom workload has no audit" if topology is None else "no node served anything")
    clauses = describe_topology(topology)
    if not all(row.is_declared for row in topology.rows.values()):
        separator = ":" if isinstance(fixture.environment, Deployment) else " ="
        clauses.append(f"if that always holds, declare: serves{separator} {format_declaration(topology)}")
    return "; ".join(clauses)


async def check_concurrent_clients(fixture: Fixture) -> str:
    """Run several clients on the same keys concurrently, and end and check that as a run would.

    Also fails if a coroutine blocks its event loop or too many calls fail. Stores `fixture.examples` for the `errors`
    step. Raises `StepSkipped` if the verdict is unknown or no two updates overlapped.
    """
    await fixture.mark_files()  # what a node writes only once, at its first requests, is no update
    with closing(fixture.competition) as competition:
        first_index = len(competition.events)
        await competition.run_workload()
        concurrent = competition.events[first_index:]
        fixture.examples = {event.f: event for event in concurrent if event.type == "invoke"}
        await _require_no_blocking(fixture)
        _require_answers(concurrent)
        _require_few_errors(concurrent)
        recovery = await competition.examine()

    events = competition.events
    workload = fixture.test.new_workload()
    result = workload.check(History.of_events(events), Budget(seconds=_CHECK_BUDGET_S))
    if recovery.findings.unserved_keys:  # name the method, if only the final operations call it
        _require_answers([event for event in events if event.f not in fixture.examples])
    if result.verdict is Verdict.INVALID:
        raise StepFailed(f"the history is invalid even without faults: {result.reason}")
    if failure := describe_failure(fixture.test, recovery, events):
        failure = doubt_silence(fixture.test, recovery, failure, fixture.cluster.lost_time)
        if failure.verdict is Verdict.UNKNOWN:
            raise StepSkipped(f"no verdict: {failure.reason}")
        raise StepFailed(f"a run would fail even without faults: {failure.reason}")
    if result.verdict is Verdict.UNKNOWN:
        raise StepSkipped(f"no verdict: {result.reason}")
    if lag := recovery.findings.lag:
        raise StepSkipped(f"no verdict: {lag.message}")
    if not (overlaps := count_overlaps(concurrent, workload.reads)[1]):
        raise StepSkipped(f"no two updates of the same {workload.unit} overlapped")
    calls = f"{sum(event.type == 'invoke' for event in events)} calls by {fixture.test.concurrency} concurrent clients"
    return f"{calls} form a valid history; {overlaps} pairs of updates overlapped"


async def _require_no_blocking(fixture: Fixture) -> None:
    blocking = await fixture.environment.call_adapter(find_blocking, fixture.system)
    for method, seconds in blocking.methods.items():
        problem = f"`{method}` is a coroutine that blocks its event loop for {seconds * 1e3:.0f} ms"
        raise StepFailed(f"{problem}; await the slow call, or make it a plain method without `async`")


def _require_answers(events: Sequence[Event]) -> None:
    """Raise `StepFailed` unless each kind of operation among the events was answered at least once.

    Conflicts are left out, since every call of a rare kind may have had one.
    """
    completions = list_completions(events)
    for f, count in Counter(event.f for event in completions).items():
        if not any(event.f == f and is_answer(event) for event in completions):
            last_error = next((event.error for event in reversed(completions) if event.f == f), None)
            raise StepFailed(f"none of {count} calls of `{f}` succeeded {_explain_concurrent_error(last_error)}")


def _require_few_errors(events: Sequence[Event]) -> None:
    """Raise `StepFailed` if too many calls have failed for another reason than a conflict."""
    call_count = sum(event.type != "invoke" for event in events)
    failed = [event for event in list_completions(events) if event.error and event.error not in ANSWERS]
    errors = Counter(str(event.error) for event in failed)
    if errors.total() > call_count * _MAX_ERROR_SHARE:
        text, count = errors.most_common(1)[0]
        raise StepFailed(f"{count} of {call_count} calls failed {_explain_concurrent_error(text)}")


def _explain_concurrent_error(error: object) -> str:
    """Return the end of the message about calls that failed with this error."""
    hint = f"; if calls are just slow, raise {describe_setting('operation_timeout')}" if is_timeout_error(error) else ""
    return f"{_CONCURRENCY_HINT}: {error}{hint}"


async def check_close(fixture: Fixture) -> str:
    """Use a client, close it, and check that `close` returns in time without an error.

    Raises `NotApplicable` for a built-in client, or one without `close`.
    """
    system = fixture.system
    environment = fixture.environment
    if system.client_process_pool is not None:
        raise NotApplicable("the client is a process, which is killed unless it exits at the end of its input")
    if type(system).open_client is not System.open_client:
        raise NotApplicable("the system uses a built-in client")
    try:
        await environment.call_adapter(
            use_and_close_client, system, environment, fixture.scratch_key(), fixture.call_timeout_s
        )
    except Definite as failure:
        raise StepSkipped(f"`client` {fixture.describe_error(failure)}") from failure
    return "`close` returned without an error"


async def check_errors(fixture: Fixture) -> str:
    """Kill every node, and check that each method raises. One that swallows errors would do so in a partition too.

    The nodes are not restarted, so this must be the last step. It is not applicable to an existing cluster.
    """
    if fixture.environment.is_formed:
        raise NotApplicable("this step kills every node, which is not done to an existing cluster")
    has_registers = {"read", "write"} <= {*WORKLOADS.find(fixture.test.workload).calls}
    sentence = await (_check_register_errors(fixture) if has_registers else _check_workload_errors(fixture))
    advice = suggest_definite(fixture.system, await _list_indeterminate_errors(fixture))
    return sentence if advice is None else f"{sentence}; {advice}"


async def _list_indeterminate_errors(fixture: Fixture) -> list[object]:
    """Try each kind of update at each node, which is down. Return the errors of those that end as indeterminate.

    Each call has a new client, as in a run after an indeterminate operation. An old connection would only be reset.
    """
    workload = fixture.test.new_workload()
    updates = [example for example in fixture.examples.values() if workload.is_update(example)]
    errors: list[object] = []

    async def try_updates(node: Node) -> None:
        for update in updates:
            with closing(fixture.create_client(node, fixture.test.operation_timeout_s)) as client:
                try:
                    await client.open()
                except Definite:  # a client that connects at once needs no advice
                    return
                completion = await workload.carry_out(client, update)
            if completion.type == "info":
                errors.append(completion.error)

    await fixture.environment.on_all(fixture.test.nodes, try_updates)
    return errors


async def _check_register_errors(fixture: Fixture) -> str:
    environment = fixture.environment
    await environment.on_all(environment.nodes, fixture.cluster.kill)
    raised = []
    for method, arguments in (("read", ()), ("write", (1,)), ("cas", (None, 1)), (ERASE, ())):
        if method not in {*fixture.workload.calls, *fixture.deletes}:
            continue
        try:
            answer = await fixture.call_unchecked(fixture.test.nodes[0], method, fixture.scratch_key(), *arguments)
        except (Definite, Indefinite):
            raised.append(f"`{method}`")
            continue
        raise StepFailed(f"`{method}` returned {short_repr(answer)} while all nodes were down; do not catch errors")
    return f"{', '.join(raised[:-1])} and {raised[-1]} raised exceptions while all nodes were down"


async def _check_workload_errors(fixture: Fixture) -> str:
    """Like `_check_register_errors`, for other workloads: repeats the operations that `compete` recorded."""
    if not fixture.examples:
        raise StepSkipped("`compete` must make some calls first")
    environment = fixture.environment
    workload = fixture.test.new_workload()
    try:
        client = await fixture.client(fixture.test.nodes[0])
    except Definite as error:
        raise StepSkipped(f"`client` {fixture.describe_error(error)}") from error
    await environment.on_all(environment.nodes, fixture.cluster.kill)
    for f, example in fixture.examples.items():
        completion = await workload.carry_out(client, example)
        if completion.type == "ok" or completion.error in ANSWERS:
            raise StepFailed(f"`{workload.methods.get(f, f)}` returned while all nodes were down; do not catch errors")
    return "every operation failed while all nodes were down"
