"""`splitbrain replay`: re-run a recorded test, from its artefact or its run directory.

Not responsible for what a replay is, or what follows from it (`harness.run.replay`).
"""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated, Any

import msgspec
from click.exceptions import Abort, Exit

from splitbrain.checkers.result import Verdict, merge
from splitbrain.harness import exit_codes
from splitbrain.harness.commands.console.arguments import Argument, Flag
from splitbrain.harness.commands.console.parameters import expanded, one_value_each
from splitbrain.harness.commands.console.terminal import Terminal
from splitbrain.harness.commands.run_common import clean_up_dead_runs, enter_namespace, execute, print_results
from splitbrain.harness.errors import EnvironmentFailure, Interrupted, InterruptedElsewhere, UsageError
from splitbrain.harness.run import choose_environment
from splitbrain.harness.run.artefact import Artefact, OtherVersion, first_signature, read_artefact
from splitbrain.harness.run.judge import Results
from splitbrain.harness.run.replay import (
    BAD,
    CANNOT_TELL,
    GOOD,
    Difference,
    bisect_code,
    build_replay_test,
    find_recurrence,
    first_difference,
    have_same_history,
    is_exact_replay,
    tally_replays,
)
from splitbrain.harness.store import RunDirectory, create
from splitbrain.harness.test import (
    SENSITIVE_SETTINGS,
    Test,
    validate_test,
    with_code,
    with_hosts,
    with_sensitive_settings,
)
from splitbrain.harness.version import VERSION


@expanded({name: one_value_each()[name] for name in SENSITIVE_SETTINGS})
def replay_command(
    settings: dict[str, Any],
    *,
    path: Annotated[Path, Argument(metavar="FILE|RUN", help="An artefact.json, or the directory of a run.")],
    times: Annotated[
        int, Flag(min=1, max=1_000_000, help="Number of replays; in the simulator, each with the next seed.")
    ] = 1,
    env: Annotated[
        str | None, Flag(help="Another environment than the recorded one: auto, docker, local or sim.")
    ] = None,
    aim_anew: Annotated[
        bool, Flag("--aim-anew", help="Aim at the current leader, not at the node that led then.")
    ] = False,
    bisect: Annotated[bool, Flag("--bisect", help="Exit for git bisect run: 0 valid, 1 failing, 125 skip.")] = False,
    system: Annotated[
        str | None, Flag(help="The class under test, if that is code of your own: the record alone does not run it.")
    ] = None,
    workload: Annotated[str | None, Flag(help="The workload, if that is code of your own.")] = None,
    hosts: Annotated[
        str | None, Flag(help="The machines, if they exist already: the record alone does not break them.")
    ] = None,
    store: Annotated[Path, Flag(help="Where runs are stored.")] = Path("store"),
    json: Annotated[bool, Flag("--json", help="Print only the result, as one JSON object.")] = False,
) -> None:
    """Re-run a recorded test and report whether the failure reproduces.

    In the simulator the same run is repeated, and its digest must be equal. On real nodes, or in another environment,
    the recorded faults are injected again at the same times into the same nodes, and failures are counted.
    Exits with the verdict: 0 valid, 1 invalid, 2 unknown or not the same run. With --bisect, a version or a machine
    that cannot run the test exits with 125; only a file that is not an artefact exits with 254.
    """
    terminal = Terminal(json)
    try:
        artefact = read_artefact(path)
    except OtherVersion as error:
        if not bisect:
            raise
        terminal.say(str(error))
        raise Exit(CANNOT_TELL) from error
    definition = with_hosts(with_code(artefact.definition, system, workload), env, hosts)
    definition = with_sensitive_settings(definition, env, settings)
    artefact = msgspec.structs.replace(artefact, definition=definition)
    recorded = path if path.is_dir() else path.parent
    replay = Replay(artefact, recorded, env or artefact.definition.environment, aim_anew, store, terminal)
    if bisect:
        raise Exit(_bisected(replay, times))
    replay.prepare()
    replay.run(times)
    replay.report()
    raise Exit(replay.verdict.exit_code)


@dataclass
class Replay:
    """Replays of one artefact, one after the other, and their results. `environment` may be `auto` at first."""

    artefact: Artefact
    recorded: Path
    environment: str
    aim_anew: bool
    store: Path
    terminal: Terminal
    runs: list[tuple[RunDirectory, Results]] = field(default_factory=list)

    def prepare(self) -> None:
        """Prepare for runs in the environment. For `local`, another process makes them and decides the exit code."""
        self.environment, _ = choose_environment.choose(self.environment)
        clean_up_dead_runs(self.terminal)
        enter_namespace(self.environment)

    def run(self, times: int) -> None:
        """Run it that many times."""
        self._say_versions()
        for number in range(times):
            test = self._test(number)
            directory = create(self.store, test.name, say=self.terminal.say)
            results = execute(test, directory, self.terminal)
            self.runs.append((directory, results))
            if times > 1:
                failure = first_signature(results)
                self.terminal.say(f"{number + 1} of {times}: {results.verdict}: {failure or results.reason}")

    def _test(self, number: int) -> Test:
        return validate_test(
            build_replay_test(self.artefact, self.environment, number, self.aim_anew), runs_own_code=True
        )

    def _say_versions(self) -> None:
        if self.artefact.version != VERSION:
            made_by = f"made by splitbrain {self.artefact.version}"
            self.terminal.say(f"{made_by}, replayed by {VERSION}: the run may differ")

    @property
    def outcomes(self) -> list[Results]:
        return [results for _, results in self.runs]

    @property
    def is_repeated(self) -> bool | None:
        """Whether the first replay equals the recorded run; None if it need not, or if that is unknown."""
        if not is_exact_replay(self.artefact, self.environment) or self.artefact.digest is None:
            return None
        if self.outcomes[0].digest == self.artefact.digest:
            return True
        if self.artefact.version == VERSION:
            return False
        # Digests cover traces, which another version may write in another way. Histories stay comparable.
        return have_same_history(self.recorded, self.runs[0][0].path)

    @property
    def is_elsewhere(self) -> bool:
        """Whether the run should have been the recorded one, is not, and shows nothing of the recorded failure either.

        Another version may order events differently. Then the run is another one, but a failure in it is a failure.
        """
        if self.is_repeated is not False:
            return False
        recorded, found = self.artefact.failure, first_signature(self.outcomes[0])
        came_back = recorded is not None and found is not None and recorded.checker == found.checker
        return self.artefact.version == VERSION or not came_back

    @property
    def verdict(self) -> Verdict:
        """The verdict on all replays; unknown if the first is another run, which proves nothing of the recorded one."""
        return Verdict.UNKNOWN if self.is_elsewhere else merge(results.verdict for results in self.outcomes)

    @property
    def difference(self) -> Difference | None:
        try:
            return first_difference(self.recorded, self.runs[0][0].path) if self.is_repeated is False else None
        except OSError:  # the recorded run is unreadable
            return None

    def report(self) -> None:
        """Print the results of a single replay, or how many of several failed."""
        if self.terminal.json:
            self.terminal.document(self._object())
            return
        if len(self.runs) == 1:
            directory, results = self.runs[0]
            print_results(self._test(0), results, directory, self.terminal)
        self.terminal.lines(self._digest_lines())
        self.terminal.verdict(self.verdict, f"{self.verdict}: {self._sentence()}")

    def _digest_lines(self) -> list[str]:
        if self.is_repeated is None:
            return []
        recorded, replayed = self.artefact.digest, self.outcomes[0].digest
        if recorded == replayed:
            return [f"digest         {recorded}, as recorded"]
        if self.is_repeated:
            return [
                f"history        as recorded by splitbrain {self.artefact.version}, whose digests are made differently"
            ]
        lines = [f"digest         {replayed}, but {recorded} was recorded by splitbrain {self.artefact.version}"]
        if (difference := self.difference) is not None:
            return [*lines, *str(difference).split("\n")]
        return [*lines, "the first difference is unknown: the recorded run is not there"]

    def _sentence(self) -> str:
        if self.is_elsewhere:
            versions = f"recorded by splitbrain {self.artefact.version}, replayed by {VERSION}"
            return f"not the recorded run ({versions}); this one is {self.outcomes[0].verdict}"
        if len(self.runs) > 1 or not is_exact_replay(self.artefact, self.environment):
            return str(tally_replays(self.artefact.failure, self.outcomes))
        failure = first_signature(self.outcomes[0])
        if failure is None:
            return "the failure did not reproduce" if self.artefact.failure else "no failure, as recorded"
        same = find_recurrence(self.artefact.failure, self.outcomes[0])
        return f"the failure reproduced: {same}" if same else f"a different failure: {failure}"

    def _object(self) -> dict[str, object]:
        return {
            "verdict": self.verdict,
            "environment": self.environment,
            "version": {"recorded": self.artefact.version, "replayed": VERSION},
            "digest": {
                "recorded": self.artefact.digest,
                "replayed": self.outcomes[0].digest,
                "equal": None if self.is_repeated is None else self.outcomes[0].digest == self.artefact.digest,
            },
            "difference": self.difference,
            "tally": tally_replays(self.artefact.failure, self.outcomes),
            "runs": [
                {
                    "run": str(directory.path),
                    "seed": results.seed,
                    "verdict": results.verdict,
                    "failure": first_signature(results),
                    "reason": results.reason,
                }
                for directory, results in self.runs
            ],
        }


def _bisected(replay: Replay, times: int) -> int:
    """Return the exit code for `git bisect run`: 125 if this version or machine cannot run the test, or crashes."""
    try:
        replay.prepare()
        replay.run(times)
    except Exit as other:  # from the process that made the runs; an interruption ends the bisection
        return other.exit_code if other.exit_code in (GOOD, BAD, exit_codes.INTERRUPTED) else CANNOT_TELL
    except (Abort, Interrupted, InterruptedElsewhere):
        raise
    except (UsageError, EnvironmentFailure) as error:
        replay.terminal.say(f"this version cannot run the test here: {error}")
        return CANNOT_TELL
    except (Exception, SystemExit) as error:  # noqa: BLE001 - no verdict, and 255 would end the bisection
        replay.terminal.crash(error)
        return CANNOT_TELL
    code = bisect_code(replay.artefact.failure, replay.outcomes)
    replay.terminal.lines([f"{code}: {tally_replays(replay.artefact.failure, replay.outcomes)}"])
    return code
