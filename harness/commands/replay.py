"""`splitbrain replay`: re-run a recorded test, from its artefact or its run directory.

`harness.replay` builds the replayed test, searches for a failing seed, and interprets its results.
"""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Annotated, Any

import msgspec
from click.exceptions import Exit

from splitbrain.checkers.result import Verdict, merge
from splitbrain.harness.commands import proof
from splitbrain.harness.commands.console.execution import execute, print_results
from splitbrain.harness.commands.console.flags import (
    ComposeFlag,
    RecordedSystemFlag,
    RecordedWorkloadFlag,
    option_parameters,
    with_parameters,
)
from splitbrain.harness.commands.console.names import locate_run
from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.console.parameters import Argument, Flag, StoreFlag
from splitbrain.harness.commands.inspection import Stop, inspect_run
from splitbrain.harness.commands.replays import Replay
from splitbrain.harness.definition.command_lines import SENSITIVE_SETTINGS
from splitbrain.harness.definition.groups import Group
from splitbrain.harness.definition.test import Test
from splitbrain.harness.errors import UsageError
from splitbrain.harness.replay.recorded import find_run, find_wanted_failure
from splitbrain.harness.replay.search import search_seeds
from splitbrain.harness.replay.trust import with_code, with_hosts, with_sensitive_settings
from splitbrain.harness.run.wrapper import WRAPPERS
from splitbrain.harness.stored_runs.artefact import (
    Artefact,
    OtherVersion,
    read_artefact,
)
from splitbrain.harness.systems import choose_system

_WALL_S = 600
_MAX_TIMES = 1_000_000


_TimesFlag = Annotated[
    int | None,
    Flag(
        min=1,
        max=_MAX_TIMES,
        group=Group.COMMON,
        help="Replay this many times, and report how often the failure recurs. In sim and vm, the replays use "
        "consecutive seeds. With --prove-fix, this is the most replays to make. With --bisect, it is the number of "
        "valid replays that a good commit needs.",
    ),
]
_EnvFlag = Annotated[
    str | None,
    Flag(
        metavar="ENV",
        group=Group.COMMON,
        help="Replay in another environment than the recorded one: auto, docker, local, sim or vm.",
    ),
]
_WallFlag = Annotated[
    int | None,
    Flag(
        min=1,
        max=10**6,
        metavar="SECONDS",
        group=Group.COMMON,
        help=f"With --env vm: for how long to try seeds until the failure recurs, by default {_WALL_S}. With "
        "--prove-fix: after how long no further replay begins.",
    ),
]
_AimAnewFlag = Annotated[
    bool,
    Flag(
        "--aim-anew",
        group=Group.COMMON,
        help="Choose the targets of the faults again. For example, a fault that hit the leader then hits the node "
        "that leads in the replay, instead of the recorded node.",
    ),
]
_FailFastFlag = Annotated[
    bool,
    Flag("--fail-fast", group=Group.COMMON, help="End the workload at the first violation, as for `splitbrain run`."),
]
_BisectFlag = Annotated[
    bool,
    Flag(
        "--bisect",
        group=Group.COMMON,
        help="Use the exit codes of `git bisect run`: 1 (bad) if the failure recurs, 0 (good) if as many replays are "
        "valid as --prove-fix requires, and otherwise 125 (skip). A seed from another revision that no longer gives "
        "its run is never good.",
    ),
]
_ProveFixFlag = Annotated[
    bool,
    Flag(
        "--prove-fix",
        group=Group.COMMON,
        help="On the build that failed, measure how often the failure recurs. On a later build, replay until the "
        "failure recurs, or until it is fixed with 95 % confidence.",
    ),
]
_BaselineFlag = Annotated[
    Path | None,
    Flag(
        metavar="FILE",
        group=Group.COMMON,
        help="With --prove-fix, --bisect or --times: the other failures that you know of. A replay with such a failure "
        "does not count as valid, but it does not make the result unknown either.",
    ),
]
_SignatureFlag = Annotated[
    str | None,
    Flag(
        metavar="TEXT",
        group=Group.COMMON,
        help="If the run has several failures, look for the failure whose signature contains this text.",
    ),
]
_JsonFlag = Annotated[bool, Flag("--json", group=Group.OUTPUT, help="Print only the result, as one JSON object.")]
_HostsFlag = Annotated[
    str | None,
    Flag(
        metavar="HOSTS",
        group=Group.HOSTS,
        help="The machines or containers for a run in ssh or attach. You must name them again, because splitbrain "
        "never connects to hosts that only a stored run names.",
    ),
]


@with_parameters({name: option_parameters()[name] for name in SENSITIVE_SETTINGS})
def replay_command(
    settings: dict[str, Any],
    *,
    path: Annotated[
        Path,
        Argument(metavar="FILE|RUN", help="A run, by its path or its name in the store, or the run's artefact.json."),
    ],
    times: _TimesFlag = None,
    env: _EnvFlag = None,
    wall: _WallFlag = None,
    aim_anew: _AimAnewFlag = False,
    fail_fast: _FailFastFlag = False,
    bisect: _BisectFlag = False,
    prove_fix: _ProveFixFlag = False,
    signature: _SignatureFlag = None,
    baseline: _BaselineFlag = None,
    stop: Stop,
    system: RecordedSystemFlag = None,
    compose: ComposeFlag = None,
    workload: RecordedWorkloadFlag = None,
    hosts: _HostsFlag = None,
    store: StoreFlag = Path("store"),
    json: _JsonFlag = False,
) -> None:
    """Run a recorded test again, and report whether its failure recurs.

        splitbrain replay store/latest
        splitbrain replay store/latest --system kv_adapter.py --times 10
        splitbrain replay night/000-4 --system kv_adapter.py --prove-fix

    A replay injects the recorded faults into the same nodes at the same times, or follows the run's scenario. It uses
    the recorded timeouts, but the adapter's current checks and fatal log patterns.

    A run in sim or vm repeats exactly within its revision, which the command verifies by comparing digests. With
    --times, each further replay gets a new seed and new faults. In other environments only the faults are repeated, so
    the failure may not recur. Use --times to count how often it recurs, or --env vm to try one seed after another until
    it recurs.

    With --times, --prove-fix and --bisect, only the recorded signature counts as a recurrence. A replay that fails
    differently counts neither way. Unless the failure recurs, or --baseline accepts the other failure, the result is
    then unknown. --prove-fix exits with 0 if the failure is fixed, with 1 if it recurs, and otherwise with 2, as it
    does after it has measured the rate.

    A single replay exits with 0 if it is valid, with 1 if it is invalid, and with 2 if its verdict is unknown or its
    digest differs. A run of another revision has another digest, but still gives 1 if its replay is invalid. A search
    with --env vm that finds no failure exits with 2. With --at, the exit code is 0 if the command of --exec succeeded,
    1 if it failed, and 2 if the replay differed from the recorded run. A FILE that is not an artefact always gives 254.
    """
    terminal = Terminal(json)
    path = locate_run(store, path)
    artefact = _read_artefact(path, bisect, terminal)
    definition = with_hosts(with_code(artefact.definition, choose_system(system, compose), workload), env, hosts)
    if hosts not in (None, definition.hosts):
        terminal.say("--hosts is not used: only the environments ssh and attach have hosts")
    definition = with_sensitive_settings(definition, env, settings)
    replay = _open_replay(path, artefact, definition, signature, env, aim_anew, store, terminal)
    replay.count_recurrences(baseline, is_asked=bool(prove_fix or bisect or times))
    raise Exit(_dispatch(replay, stop, proof.Limits(times, wall), fail_fast, bisect, prove_fix))


def _read_artefact(path: Path, bisect: bool, terminal: Terminal) -> Artefact:
    """Read the artefact. A bisection skips a version of splitbrain that cannot do so."""
    try:
        return read_artefact(path)
    except OtherVersion as error:
        if not bisect:
            raise
        terminal.say(str(error))
        raise Exit(proof.CANNOT_TELL) from error


def _open_replay(
    path: Path,
    artefact: Artefact,
    confirmed: Test,
    signature: str | None,
    env: str | None,
    aim_anew: bool,
    store: Path,
    terminal: Terminal,
) -> Replay:
    """Return the replay of the test that the user has confirmed. It looks for the failure under today's signature."""
    recorded = (path if path.is_dir() else path.parent).resolve()  # a replay moves the link `latest`
    _, results = find_run(recorded, artefact) or (None, None)
    failure = find_wanted_failure(artefact, recorded, signature, terminal.say)
    today = msgspec.structs.replace(artefact, definition=confirmed, failure=failure)
    return Replay(today, recorded, env or confirmed.environment, aim_anew, store, terminal, results)


def _dispatch(replay: Replay, stop: Stop, limits: proof.Limits, fail_fast: bool, bisect: bool, prove_fix: bool) -> int:
    """Inspect, bisect, prove, search or replay, and return the exit code. Raises `UsageError` for useless options."""
    times = limits.times
    artefact = replay.artefact
    is_wrapped = replay.environment in WRAPPERS
    is_moved = replay.environment != artefact.definition.environment
    ends_sooner = fail_fast and not artefact.definition.fail_fast
    is_search = is_wrapped and is_moved and artefact.failure is not None and not (bisect or prove_fix)
    if bisect and prove_fix:
        raise UsageError("give either --bisect or --prove-fix; --bisect uses the rate that --prove-fix has measured")
    if limits.wall_s is not None and not (is_search or prove_fix):
        raise UsageError("--wall: only with --prove-fix, or with --env vm for a failed run of another environment")
    if is_wrapped and not is_moved and (ends_sooner or replay.aim_anew or bisect or prove_fix):
        inner = WRAPPERS[replay.environment].inner
        flags = "--fail-fast, --aim-anew, --bisect and --prove-fix"
        raise UsageError(f"{flags} do not repeat the recorded run; add --env {inner}")
    if stop != Stop():
        if bisect or prove_fix or times or (is_moved and not is_wrapped):
            raise UsageError("--at repeats the recorded run once; leave out --bisect, --prove-fix, --times and --env")
        return inspect_run(artefact, replay.recorded, stop, replay.terminal)
    if ends_sooner:  # so its digest cannot be compared
        definition = msgspec.structs.replace(artefact.definition, fail_fast=True)
        replay.artefact = msgspec.structs.replace(artefact, definition=definition, digest=None)
    if bisect:
        return proof.bisect(replay, times)
    if prove_fix:
        replay.artefact = msgspec.structs.replace(replay.artefact, digest=None)  # another build has another digest
        return proof.prove_fix(replay, limits).exit_code
    replay.prepare()
    if is_search:
        return _search(replay, times or _MAX_TIMES, limits.wall_s or _WALL_S).exit_code
    replay.run(times or 1)
    replay.report()
    return replay.verdict.exit_code


def _search(replay: Replay, times: int, wall_s: int) -> Verdict:
    """Replay with one seed after another until the recorded failure appears, and report that run."""
    terminal = replay.terminal
    tests = map(replay.build_test, range(times))
    run_test = partial(execute, terminal=terminal)
    search = search_seeds(replay.artefact.failure, tests, run_test, replay.store, wall_s, terminal.say)
    replay.runs += search.runs

    verdict = merge([Verdict.UNKNOWN, *(results.verdict for results in replay.outcomes)])  # no pass refutes a failure
    if search.found is None:
        _report_fruitless_search(replay, times, verdict)
        return verdict

    directory, results = search.runs[-1]
    if terminal.json:
        terminal.document({"verdict": verdict, "found": str(directory.path), **replay.describe_runs()})
    else:
        print_results(search.found, results, directory, terminal)
        terminal.verdict(verdict, f"{verdict}: the failure recurred with seed {search.found.seed}, which repeats it")
    return verdict


def _report_fruitless_search(replay: Replay, times: int, verdict: Verdict) -> None:
    if replay.terminal.json:
        replay.terminal.document({"verdict": verdict, "found": None, **replay.describe_runs()})
        return
    limit = "--times" if len(replay.runs) == times else "--wall"
    hint = f"raise {limit}, add --fail-fast, or shrink the run first"
    if others := [run.path for run, outcome in replay.runs if outcome.verdict is Verdict.INVALID]:
        hint = f"see whether {others[0]} has the same bug, or {hint}"
    summary = (
        f"none of {len(replay.runs)} seeds failed as recorded{replay.format_other_failures(is_tallied=False)}; {hint}"
    )
    replay.terminal.verdict(verdict, f"{verdict}: {summary}")
