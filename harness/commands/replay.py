"""`splitbrain replay`: re-run a recorded test, from its artefact or its run directory.

`harness.replay` builds the replayed test, searches for a failing seed, and interprets its results.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from functools import cached_property, partial
from pathlib import Path
from typing import Annotated, Any

import msgspec
from click.exceptions import Abort, Exit

from splitbrain.checkers.result import Verdict, merge
from splitbrain.harness.checks.results import Results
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
from splitbrain.harness.commands.console.preparation import clean_up_dead_runs, enter_namespace
from splitbrain.harness.commands.inspection import Stop, inspect_run
from splitbrain.harness.definition.command_lines import SENSITIVE_SETTINGS
from splitbrain.harness.definition.groups import Group
from splitbrain.harness.definition.revisions import CURRENT, describe_stale_seed
from splitbrain.harness.definition.test import Test
from splitbrain.harness.definition.validation import validate_test
from splitbrain.harness.errors import INTERRUPTED, EnvironmentFailure, Interrupted, InterruptedElsewhere, UsageError
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.nodes.variables import PASS_VARIABLE, omit_basic
from splitbrain.harness.replay.difference import Difference, first_difference, have_same_history, list_changed_versions
from splitbrain.harness.replay.plan import build_replay_test, is_exact_replay
from splitbrain.harness.replay.recurrence import (
    BAD,
    CANNOT_TELL,
    GOOD,
    Tally,
    bisect_code,
    find_recurrence,
    tally_replays,
)
from splitbrain.harness.replay.search import search_seeds
from splitbrain.harness.replay.trust import with_code, with_hosts, with_sensitive_settings
from splitbrain.harness.run.environment import choose
from splitbrain.harness.run.wrapper import WRAPPERS
from splitbrain.harness.safety.escape import short
from splitbrain.harness.shrink.original import find_run
from splitbrain.harness.store import RunDirectory, create_run_directory
from splitbrain.harness.stored_runs.artefact import (
    Artefact,
    OtherVersion,
    first_signature,
    list_failures,
    read_artefact,
)
from splitbrain.harness.stored_runs.run import SavedResults
from splitbrain.harness.systems import choose_system
from splitbrain.harness.version import VERSION

_WALL_S = 600
_MAX_TIMES = 1_000_000
_UNKNOWN_CAUSE = "unknown; the server's code may have changed, or it may use something that cannot be repeated"


_TimesFlag = Annotated[
    int | None,
    Flag(
        min=1,
        max=_MAX_TIMES,
        group=Group.COMMON,
        help="Replay this many times, and report how often the failure recurs. In sim and vm, the replays use "
        "consecutive seeds.",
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
        help=f"With --env vm: for how long to try seeds until the failure recurs. The default is {_WALL_S}.",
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
        help="Use the exit codes of `git bisect run`: 1 (bad) if a replay fails the same check as the recorded "
        "run, 0 (good) if all replays are valid, and otherwise 125 (skip). A seed from another revision that "
        "no longer gives its run is never good.",
    ),
]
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
    stop: Stop,
    system: RecordedSystemFlag = None,
    compose: ComposeFlag = None,
    workload: RecordedWorkloadFlag = None,
    hosts: _HostsFlag = None,
    store: StoreFlag = Path("store"),
    json: Annotated[
        bool, Flag("--json", group=Group.OUTPUT, help="Print only the result, as one JSON object.")
    ] = False,
) -> None:
    """Run a recorded test again, and report whether its failure recurs.

        splitbrain replay store/latest
        splitbrain replay store/latest --system kv_adapter.py --times 10

    A replay injects the recorded faults into the same nodes at the same times, or follows the run's scenario. It uses
    the recorded timeouts, but the adapter's current checks and fatal log patterns.

    A run in sim or vm repeats exactly within its revision, which the command verifies by comparing digests. With
    --times, each further replay gets a new seed and new faults. In other environments only the faults are repeated, so
    the failure may not recur. Use --times to count how often it recurs, or --env vm to try one seed after another until
    it recurs.

    Exits with 0 if the replay is valid, with 1 if it is invalid, and with 2 if its verdict is unknown or its digest
    differs. A run of another revision has another digest, but still gives 1 if its replay is invalid. A search with
    --env vm that finds no failure exits with 2. With --at, the exit code is 0 if the command of --exec succeeded, 1 if
    it failed, and 2 if the replay differed from the recorded run. A FILE that is not an artefact always gives 254.
    """
    terminal = Terminal(json)
    path = locate_run(store, path)
    try:
        artefact = read_artefact(path)
    except OtherVersion as error:
        if not bisect:
            raise
        terminal.say(str(error))
        raise Exit(CANNOT_TELL) from error
    definition = with_hosts(with_code(artefact.definition, choose_system(system, compose), workload), env, hosts)
    if hosts not in (None, definition.hosts):
        terminal.say("--hosts is not used: only the environments ssh and attach have hosts")
    definition = with_sensitive_settings(definition, env, settings)
    artefact = msgspec.structs.replace(artefact, definition=definition)
    recorded = (path if path.is_dir() else path.parent).resolve()  # a replay moves the link `latest`
    replay = Replay(artefact, recorded, env or artefact.definition.environment, aim_anew, store, terminal)
    raise Exit(_dispatch(replay, stop, times, wall, fail_fast, bisect))


def _dispatch(replay: Replay, stop: Stop, times: int | None, wall: int | None, fail_fast: bool, bisect: bool) -> int:
    """Inspect, bisect, search or replay, and return the exit code. Raises `UsageError` if options do not apply."""
    artefact = replay.artefact
    is_wrapped = replay.environment in WRAPPERS
    is_moved = replay.environment != artefact.definition.environment
    ends_sooner = fail_fast and not artefact.definition.fail_fast
    is_search = is_wrapped and is_moved and artefact.failure is not None and not bisect
    if wall is not None and not is_search:
        raise UsageError("--wall: only for a failed run of another environment, with --env vm; leave it out")
    if is_wrapped and not is_moved and (ends_sooner or replay.aim_anew or bisect):
        inner = WRAPPERS[replay.environment].inner
        raise UsageError(f"--fail-fast, --aim-anew and --bisect do not repeat the recorded run; add --env {inner}")
    if stop != Stop():
        if bisect or times or (is_moved and not is_wrapped):
            raise UsageError("--at repeats the recorded run once; leave out --bisect, --times and --env")
        return inspect_run(artefact, replay.recorded, stop, replay.terminal)
    if ends_sooner:  # so its digest cannot be compared
        definition = msgspec.structs.replace(artefact.definition, fail_fast=True)
        replay.artefact = msgspec.structs.replace(artefact, definition=definition, digest=None)
    if bisect:
        return _run_for_bisect(replay, times or 1)
    replay.prepare()
    if is_search:
        return _search(replay, times or _MAX_TIMES, wall or _WALL_S).exit_code
    replay.run(times or 1)
    replay.report()
    return replay.verdict.exit_code


@dataclass
class Replay:
    """Sequential replays of one artefact, and their results. `environment` may be `auto` until `prepare` is called."""

    artefact: Artefact
    recorded: Path
    environment: str
    aim_anew: bool
    store: Path
    terminal: Terminal
    runs: list[tuple[RunDirectory, Results]] = field(default_factory=list)

    def prepare(self) -> None:
        """Choose and prepare the environment. For `local`, a child process runs the replays and sets the exit code."""
        self.environment, _ = choose(self.environment)
        clean_up_dead_runs(self.terminal)
        enter_namespace(self.environment)

    def run(self, times: int) -> None:
        """Replay the test `times` times, each as a new run in the store, and append the results to `runs`."""
        self._warn_if_version_differs()
        for number in range(times):
            test = self.build_test(number)
            directory = create_run_directory(self.store, test.name, say=self.terminal.say)
            results = execute(test, directory, self.terminal)
            self.runs.append((directory, results))
            if times > 1:
                failures = "; ".join(map(str, list_failures(results)))
                self.terminal.say(f"{number + 1} of {times}: {results.verdict}: {failures or results.reason}")

    def build_test(self, number: int) -> Test:
        """Return the validated test for replay `number`, counted from 0."""
        return validate_test(
            build_replay_test(self.artefact, self.environment, number, self.aim_anew), runs_own_code=True
        )

    def _warn_if_version_differs(self) -> None:
        if self._stale_seed is not None:
            self.terminal.say(self._stale_seed)
        elif self.artefact.version != VERSION:
            made_by = f"made by splitbrain {self.artefact.version}"
            self.terminal.say(f"{made_by}, replayed by {VERSION}: the run may differ")

    @property
    def _stale_seed(self) -> str | None:
        """Why the seed, which decides this replay, may not give the recorded run; None if it should."""
        is_exact = is_exact_replay(self.artefact, self.environment)
        return describe_stale_seed(self.artefact.definition.behaviour_revision) if is_exact else None

    @property
    def outcomes(self) -> list[Results]:
        """The results of the replays so far, in order."""
        return [results for _, results in self.runs]

    @property
    def matches_recording(self) -> bool | None:
        """Whether the first replay equals the recorded run. None if that is not expected or cannot be verified."""
        if not is_exact_replay(self.artefact, self.environment) or self.artefact.digest is None:
            return None
        if self.outcomes[0].digest == self.artefact.digest:
            return True
        if self._has_comparable_digest:
            return False
        # Digests cover traces, which another version may write in another way. Histories stay comparable.
        return have_same_history(self.recorded, self.runs[0][0].path)

    @property
    def _has_comparable_digest(self) -> bool:
        is_same_program = self.artefact.version == VERSION or self.environment in WRAPPERS
        return is_same_program and self._stale_seed is None

    @cached_property
    def _recorded_results(self) -> SavedResults | None:
        found = find_run(self.recorded, self.artefact)
        if found is None:
            return None
        _, results = found
        return results

    @property
    def causes(self) -> list[str]:
        """The known reasons why the first replay differs from the recorded run, the likeliest first."""
        if not self.has_diverged and self.matches_recording is not False:
            return []
        return [*filter(None, [self._stale_seed]), *self._list_changes_of_programs()]

    def _list_changes_of_programs(self) -> list[str]:
        replayed = self.outcomes[0]
        recorded = self._recorded_results
        if not replayed.versions:
            return []
        causes = list_changed_versions(self.artefact.versions or {}, replayed.versions)
        # A stored version may lack the checksum of the program, at the end.
        if recorded is not None and not replayed.system_version.startswith(recorded.system_version):
            causes.append("the adapter has changed")
        if recorded is not None and recorded.is_repeatable is False:
            causes.append("the recorded run was unrepeatable")
        if replayed.is_repeatable is False:
            causes.append("the replay is unrepeatable")
        return causes

    @property
    def has_diverged(self) -> bool:
        """Whether an exact replay differs from the recorded run, so that it says nothing about that run.

        Another version may order events differently. If the same check fails there, the replays still count.
        """
        recorded = self.artefact.failure
        has_recurred = recorded is not None and any(recorded.checker in each.failed_checks for each in self.outcomes)
        if self.matches_recording is None:  # without a digest, only the revision can tell
            return self._stale_seed is not None and not has_recurred
        if self.matches_recording:
            return False
        return self._has_comparable_digest or not has_recurred

    @property
    def has_lost_seed(self) -> bool:
        """Whether the seed is stale, and has given neither the recorded run nor its failure."""
        return self._stale_seed is not None and self.has_diverged

    @property
    def verdict(self) -> Verdict:
        """The merged verdict of all replays; unknown if the first one diverged from the recorded run.

        A stale seed is expected to diverge, so any violation that it finds still counts.
        """
        verdict = merge(results.verdict for results in self.outcomes)
        if verdict is Verdict.INVALID and self.has_lost_seed:
            return verdict
        return Verdict.UNKNOWN if self.has_diverged else verdict

    @property
    def tally(self) -> Tally:
        return tally_replays(self.artefact.failure, self.outcomes)

    def _find_recurrence(self, results: Results) -> Signature | None:
        return find_recurrence(self.artefact.failure, results)

    @property
    def difference(self) -> Difference | None:
        """The first difference between the recorded run and the first replay; None if none is known."""
        try:
            return first_difference(self.recorded, self.runs[0][0].path) if self.matches_recording is False else None
        except OSError:  # the recorded run is unreadable
            return None

    def report(self) -> None:
        """Print the results of a single replay, or how many of several failed.

        Without `--json`, a single replay also gets its reports written, and the digests are compared if the replay is
        exact.
        """
        if self.terminal.json:
            self.terminal.document(self._to_json_object())
            return
        if len(self.runs) == 1:
            directory, results = self.runs[0]
            print_results(self.build_test(0), results, directory, self.terminal)
        self.terminal.lines(self._render_digest_lines())
        self.terminal.verdict(self.verdict, f"{self.verdict}: {self._format_summary()}{self.format_other_failures()}")

    def _render_digest_lines(self) -> list[str]:
        """Return lines that compare the first replay's digest with the recorded one, and show any difference."""
        if self.matches_recording is None:
            return []
        recorded = self.artefact.digest
        replayed = self.outcomes[0].digest
        if recorded == replayed:
            return [f"digest         {recorded}, as recorded"]
        if self.matches_recording:
            return [
                f"history        as recorded by splitbrain {self.artefact.version}, which computes digests differently"
            ]
        lines = [f"digest         {replayed}, but {recorded} was recorded by splitbrain {self.artefact.version}"]
        if self.causes or self.outcomes[0].versions:
            lines += [f"cause          {cause}" for cause in self.causes or [_UNKNOWN_CAUSE]]
        if (difference := self.difference) is not None:
            return [*lines, *str(difference).split("\n")]
        return [*lines, "the first difference is unknown: the recorded run is not available"]

    def _format_summary(self) -> str:
        """Return the sentence that says whether the failure reproduced, or in how many of the replays.

        If the replay diverged from the recorded run, it says that instead.
        """
        if self.has_diverged:
            versions = f"recorded by splitbrain {self.artefact.version}, replayed by {VERSION}"
            causes = short("; ".join(self.causes), 500)
            summary = f"not the recorded run ({causes or versions}); this one is {self.outcomes[0].verdict}"
            return summary + self._advise_on_stale_seed()
        if len(self.runs) > 1 or not is_exact_replay(self.artefact, self.environment):
            return f"{self.tally}{self._describe_change()}"
        failure = first_signature(self.outcomes[0])
        if failure is None:
            return "the failure did not reproduce" if self.artefact.failure else "no failure, as recorded"
        same = self._find_recurrence(self.outcomes[0])
        return f"the failure reproduced: {same}" if same else f"a different failure: {failure}"

    def _advise_on_stale_seed(self) -> str:
        """Return the end of a summary, if other seeds may still find the failure that the recorded seed has lost."""
        if self._stale_seed is None or self.artefact.failure is None:
            return ""
        if len(self.runs) > 1:
            return f"; {self.tally}"
        return "; to find a failing seed again, add --times 20, or run `splitbrain shrink`"

    def _describe_change(self) -> str:
        """Return the end of a summary, if real nodes have run another version of the system than was recorded."""
        recorded_names = self._recorded_results.passed_variables if self._recorded_results else None
        if missing := {*omit_basic(recorded_names or ())} - {*(self.outcomes[0].passed_variables or ())}:
            names = short(" ".join(sorted(missing)), 300)
            return f"; unlike the recorded run, the nodes did not get {names}: set them, and {PASS_VARIABLE}"
        old = self._recorded_results and self._recorded_results.system_version
        new = self.outcomes[0].system_version
        if not (old and new) or old == new or self.environment != self.artefact.definition.environment:
            return ""
        return "; the system's code, images or variables differ from those of the recorded run"

    def format_other_failures(self) -> str:
        """Return the end of a summary: the first failure of each check, except the one that the summary names."""
        if self.has_diverged:
            return ""
        recorded = self.artefact.failure
        counts = Counter[Signature]()
        names_any = len(self.runs) == 1 and is_exact_replay(self.artefact, self.environment)
        for results in self.outcomes:
            named = self._find_recurrence(results) if recorded else None
            if named is None and names_any:
                named = first_signature(results)
            counts.update(
                failure for failure in list_failures(results) if not named or failure.checker != named.checker
            )
        others = [f"{failure} in {count}" if len(self.runs) > 1 else str(failure) for failure, count in counts.items()]
        return f"; also failed: {'; '.join(others)}" if others else ""

    def _to_json_object(self) -> dict[str, object]:
        return {
            "verdict": self.verdict,
            "version": {"recorded": self.artefact.version, "replayed": VERSION},
            "revision": {"recorded": self.artefact.definition.behaviour_revision, "replayed": CURRENT},
            "digest": {
                "recorded": self.artefact.digest,
                "replayed": self.outcomes[0].digest,
                "equal": None if self.matches_recording is None else self.outcomes[0].digest == self.artefact.digest,
            },
            "versions": {"recorded": self.artefact.versions or None, "replayed": self.outcomes[0].versions or None},
            "causes": self.causes,
            "difference": self.difference,
            **self.describe_runs(),
        }

    def describe_runs(self) -> dict[str, object]:
        return {
            "environment": self.environment,
            "tally": self.tally,
            "runs": [
                {
                    "run": str(directory.path),
                    "seed": results.seed,
                    "verdict": results.verdict,
                    "failure": first_signature(results),
                    "failures": list_failures(results),
                    "reason": results.reason,
                    "is_repeatable": None if results.is_repeatable is msgspec.UNSET else results.is_repeatable,
                }
                for directory, results in self.runs
            ],
        }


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
    summary = f"none of {len(replay.runs)} seeds failed as recorded{replay.format_other_failures()}; {hint}"
    replay.terminal.verdict(verdict, f"{verdict}: {summary}")


def _run_for_bisect(replay: Replay, times: int) -> int:
    """Run the replays, print their tally, and return the exit code for `git bisect run`.

    That is 125 if this version or machine cannot run the test, or crashes.
    """
    try:
        replay.prepare()
        replay.run(times)
    except Exit as child_exit:  # raised for the child process that ran the replays; an interrupt ends the bisection
        return child_exit.exit_code if child_exit.exit_code in (GOOD, BAD, INTERRUPTED) else CANNOT_TELL
    except (Abort, Interrupted, InterruptedElsewhere):
        raise
    except (UsageError, EnvironmentFailure) as error:
        replay.terminal.say(f"this version cannot run the test here: {error}")
        return CANNOT_TELL
    except (Exception, SystemExit) as error:  # noqa: BLE001 - no verdict, and 255 would end the bisection
        replay.terminal.crash(error)
        return CANNOT_TELL
    code = bisect_code(replay.artefact.failure, replay.outcomes)
    if code == GOOD and replay.has_lost_seed:
        replay.terminal.say("this replay cannot clear a commit; find a failing seed again, and bisect with that run")
        code = CANNOT_TELL
    replay.terminal.lines([f"{code}: {replay.tally}{replay.format_other_failures()}"])
    return code
