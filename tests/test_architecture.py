"""Check the architecture in the source: which module may import which, and what pure files must not do.

Each test reads all files and fails with the list of those that break its rule.
"""

from __future__ import annotations

import ast
import re
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator
from functools import cache
from pathlib import Path

import networkx as nx
import pytest

from support import ROOT

PACKAGES = ("raft_impl", "checkers", "harness")
AGENT = ROOT / "harness" / "agent"
SIMULATOR = ROOT / "harness" / "environments" / "sim"
RAFT_TUNING = ROOT / "harness" / "systems" / "builtin" / "raft_tuning.py"
RAFT_USERS = {
    *(SIMULATOR / "raft").glob("*.py"),
    *(ROOT / "harness" / name for name in ("systems/builtin/raft.py", "definition/options.py", "commands/listings.py")),
    RAFT_TUNING,
    RAFT_TUNING.with_name("raft_read.py"),
}
"""The files of the harness that may import `raft_impl`: its simulator, its adapter, and those that list its mutants."""
VIRTUAL_KERNEL = SIMULATOR / "programs" / "virtual_kernel"
PORTABLE = ROOT / "harness" / "safety" / "portable"
RENAMED = {AGENT, VIRTUAL_KERNEL, PORTABLE, ROOT / "harness" / "report" / "bug" / "support"}
ENTRANCE = ROOT / "src" / "splitbrain"
"""The one importable name. It has symlinks to the packages, whose files are read where they are."""
FILES = [
    *sorted(ENTRANCE.glob("*.py")),
    *sorted(path for package in PACKAGES for path in (ROOT / package).rglob("*.py")),
]

PURE = [
    *(
        ROOT / "raft_impl" / f"{name}.py"
        for name in (
            *("replica", "following", "leading", "electing", "core", "membership", "transfer"),
            *("log", "progress", "quorum", "readonly", "register", "sessions", "node", "service", "requests"),
            *("clock", "codec", "types", "ready", "metrics", "parts", "pieces", "mutants", "consensus_mutants"),
        )
    ),
    *(
        ROOT / "raft_impl" / "storage" / f"{name}.py"
        for name in ("wal", "recovery", "records", "marks", "memory", "format_1")
    ),
    *(ROOT / "harness" / "failures").glob("*.py"),
    *(ROOT / "harness" / "shrink" / f"{name}.py" for name in ("variants", "candidates", "search")),
    *(ROOT / "harness" / "shrink" / "real_nodes" / f"{name}.py" for name in ("candidate", "causes", "search")),
    *(ROOT / "harness" / "generator").glob("*.py"),
    *(ROOT / "harness" / "stored_runs" / f"{name}.py" for name in ("jobs", "row")),
    *(
        ROOT / "harness" / "campaign" / f"{name}.py"
        for name in ("plan/expand", "plan/thresholds", "timetable", "gate/decision", "gate/compare", "gate/failures")
    ),
    *(ROOT / "harness" / "nemesis").rglob("*.py"),
    *SIMULATOR.glob("*.py"),
    *(SIMULATOR / "raft").glob("*.py"),
    RAFT_TUNING,
    *(AGENT / "network" / f"{name}.py" for name in ("shaping", "rules")),
    *(
        path
        for path in (ROOT / "checkers").rglob("*.py")
        if path.name not in ("budget.py", "cache.py", "files.py", "timestamps.py")
    ),
]
"""Files that neither wait, nor send, nor read a clock: what they do follows from their arguments."""

IMPURE_MODULES = {"time", "datetime", "asyncio", "socket", "threading", "subprocess", "multiprocessing", "selectors"}
IMPURE_MODULES |= {"secrets", "uuid", "select", "signal", "concurrent"}
GLOBAL_RANDOM = {"random", "randrange", "randint", "choice", "choices", "shuffle", "sample", "uniform", "seed"}
IDENTITY = {"id", "hash"}
"""Functions whose results differ from one process to the next."""
HARMLESS = {
    "checkers/history/values.py": "hash(value) only asks whether the value has one",
    "checkers/linearizability/counterexample/minimize.py": "id(group) is a key of a dict in insertion order",
}

MAX_FUNCTION_LINES = 60


Function = ast.FunctionDef | ast.AsyncFunctionDef


def name_of(path: Path) -> str:
    return str(path.relative_to(ROOT))


def module_of(path: Path) -> str:
    parts = path.relative_to(ENTRANCE if path.parent == ENTRANCE else ROOT).with_suffix("").parts
    return ".".join(["splitbrain", *(parts[:-1] if parts[-1] == "__init__" else parts)])


@cache
def tree_of(path: Path) -> ast.Module:
    return ast.parse(path.read_text(), str(path))


@cache
def nodes_of(path: Path) -> list[ast.AST]:
    return list(ast.walk(tree_of(path)))


def outside_functions(tree: ast.Module) -> Iterator[ast.AST]:
    """Return what is executed when the module is imported, and what is under TYPE_CHECKING."""
    pending: list[ast.AST] = [tree]
    while pending:
        node = pending.pop()
        if not isinstance(node, Function):
            yield node
            pending += ast.iter_child_nodes(node)


def imports(nodes: Iterable[ast.AST], path: Path) -> Iterator[str]:
    """Return the names of imported modules, and of what is imported from them, which may be modules as well."""
    for node in nodes:
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            assert not node.level or RENAMED & {*path.parents}, "only they have other names elsewhere"
            home = ("splitbrain", *path.relative_to(ROOT).parts[: -node.level]) if node.level else ()
            module = ".".join([*home, *([node.module] if node.module else [])])
            yield from (f"{module}.{alias.name}" for alias in node.names)


@cache
def imported(path: Path) -> list[str]:
    return list(imports(nodes_of(path), path))


def packages_imported(path: Path) -> set[str]:
    """Return `raft_impl`, `checkers` or `harness` for imports of ours, and the first name of others."""
    return {name.removeprefix("splitbrain.").split(".")[0] for name in imported(path)}


def functions() -> list[tuple[str, int]]:
    """Return where each function is, and how many lines it has."""
    return [
        (f"{name_of(path)}:{node.lineno} {node.name}", (node.end_lineno or 0) - node.lineno + 1)
        for path in FILES
        for node in nodes_of(path)
        if isinstance(node, Function)
    ]


# -- who imports whom --------------------------------------------------------------------------------------------------


def forbidden_packages(path: Path) -> set[str]:
    package = path.relative_to(ROOT).parts[0]
    if package == "harness":
        return set() if path in RAFT_USERS else {"raft_impl"}
    return {"raft_impl": {"checkers", "harness"}, "checkers": {"raft_impl", "harness"}}.get(package, set())


def test_packages_import_in_one_direction():
    wrong = {name_of(path): packages_imported(path) & forbidden_packages(path) for path in FILES}
    assert {path: packages for path, packages in wrong.items() if packages} == {}


@pytest.mark.parametrize("package", [AGENT, VIRTUAL_KERNEL, PORTABLE], ids=["agent", "virtual kernel", "portable"])
def test_needs_only_the_standard_library(package):
    """These packages run where splitbrain is not installed, and have another name there."""
    for path in package.rglob("*.py"):
        for name in imported(path):
            assert name.startswith(f"{module_of(package)}.") or name.split(".")[0] in sys.stdlib_module_names
        absolute = [node for node in nodes_of(path) if isinstance(node, ast.ImportFrom) and not node.level]
        assert not [node.module for node in absolute if str(node.module).startswith("splitbrain")]


@cache
def module_graph() -> nx.DiGraph:
    """Return which module imports which, including imports inside functions and imports for type checkers."""
    modules = {module_of(path): path for path in FILES}
    graph = nx.DiGraph()
    for module, path in modules.items():
        graph.add_node(module)
        for name in imported(path):
            target = name if name in modules else name.rpartition(".")[0]
            if target in modules and target != module:
                graph.add_edge(module, target)
    return graph


def find_cycles(graph: nx.DiGraph) -> list[list[str]]:
    """Return each group of nodes that lie on cycles with each other."""
    return [sorted(group) for group in nx.strongly_connected_components(graph) if len(group) > 1]


def test_there_are_no_import_cycles():
    assert find_cycles(module_graph()) == []


def test_only_the_entry_point_imports_the_command_line():
    graph = module_graph()
    assert list(graph.predecessors("splitbrain.harness.cli")) == ["splitbrain.__main__"]
    assert list(graph.predecessors("splitbrain.__main__")) == []


@pytest.mark.parametrize(
    ("package", "users"),
    [
        ("splitbrain.harness.commands.", ("splitbrain.harness.cli", "splitbrain.harness.commands.")),
        (
            "splitbrain.harness.report.",
            ("splitbrain.harness.commands.", "splitbrain.harness.report.", "splitbrain.harness.testing.run"),
        ),
    ],
)
def test_only_some_may_import(package, users):
    """Also inside functions."""
    wrong = [name_of(path) for path in FILES if any(name.startswith(package) for name in imported(path))
             and not module_of(path).startswith(users)]  # fmt: skip
    assert wrong == []


def layer_of(module: str) -> str:
    """Return the folder of its package that a module is in, or the file that lies beside the folders."""
    return module.split(".")[2] if module.count(".") > 1 else "checkers"


def test_the_folders_of_the_checkers_are_layers():
    graph = module_graph()
    checkers = graph.subgraph(name for name in graph if name.startswith("splitbrain.checkers"))
    assert find_cycles(nx.DiGraph((layer_of(source), layer_of(target)) for source, target in checkers.edges)) == []


def test_the_runner_imports_no_built_in_system_and_no_simulator():
    specific = ("splitbrain.harness.systems.builtin.raft", "splitbrain.harness.environments.sim")
    assert [name for name in module_graph()["splitbrain.harness.run.runner"] if name.startswith(specific)] == []


def imports_of(folder: str) -> set[str]:
    """Return the modules that those in a folder of the harness import, without the name of the harness."""
    graph, prefix = module_graph(), "splitbrain.harness."
    return {
        target.removeprefix(prefix) for source, target in graph.edges if f"{source}.".startswith(f"{prefix}{folder}.")
    }


def test_checks_name_no_fault():
    assert [name for name in imports_of("checks") if name.startswith("nemesis.faults")] == []


def read_layers() -> list[str]:
    """Return the folders and loose modules of the harness, in the order in which the manual's picture has them."""
    lines = (ROOT / "docs" / "architecture.md").read_text().splitlines()
    cells = [line.split("│")[2] for line in lines if line.startswith("│")]
    return re.findall(r"(\w+)(?:/|\.py)", " ".join(cells))


def test_the_picture_has_every_part_of_the_harness():
    parts = {layer_of(module) for module in module_graph() if module.startswith("splitbrain.harness.")}
    assert sorted(read_layers()) == sorted(parts)


def test_the_harness_imports_only_downwards_in_the_picture():
    graph = module_graph()
    harness = graph.subgraph(name for name in graph if name.startswith("splitbrain.harness."))
    depth = read_layers().index
    upwards = [
        (source, target) for source, target in harness.edges if depth(layer_of(target)) < depth(layer_of(source))
    ]
    assert upwards == []


def test_shrinking_knows_nothing_of_the_command_line():
    assert [
        name_of(path) for path in (ROOT / "harness/shrink").rglob("*.py") if "click" in packages_imported(path)
    ] == []


@pytest.mark.parametrize(
    "name",
    ["phases", "session", "lifecycle", "actors", "final_phase", "operations/driver", "rounds/timed", "rounds/scripted"],
)
def test_a_run_follows_the_policy_instead_of_asking_whether_it_is_simulated(name):
    attributes = {node.attr for node in nodes_of(ROOT / f"harness/run/{name}.py") if isinstance(node, ast.Attribute)}
    assert not attributes & {"is_simulated", "has_processes"}


def test_check_imports_no_particular_model():
    prefix = "splitbrain.checkers.models."
    used = {name.removeprefix(prefix) for name in module_graph()["splitbrain.checkers.api"] if name.startswith(prefix)}
    assert used <= {"hooks", "properties", "validation", "replies.normalize", "replies.types"}


def test_only_the_dispatcher_compares_the_name_of_an_engine():
    wrong = [
        f"{name_of(path)}:{node.lineno}"
        for path in (ROOT / "checkers").rglob("*.py")
        for node in nodes_of(path)
        if isinstance(node, ast.Compare)
        and any(ast.unparse(side).rpartition(".")[2] == "engine" for side in (node.left, *node.comparators))
        and path.name != "dispatch.py"
    ]
    assert wrong == []


@pytest.mark.parametrize("module", ["run.runner", "stored_runs.artefact"])
def test_one_run_knows_nothing_of_campaigns(module):
    needed = nx.descendants(module_graph(), f"splitbrain.harness.{module}")
    assert not [name for name in needed if name.startswith("splitbrain.harness.campaign")]


@pytest.mark.parametrize("pure", ["generator", "generator.interpreter", "nemesis.grudges", "nemesis.targets"])
def test_what_decides_who_acts_when_knows_no_environment(pure):
    needed = nx.descendants(module_graph(), f"splitbrain.harness.{pure}")
    real = {"docker", "local", "ssh", "real", "sim"}
    assert not [module for module in needed if set(module.split(".")) & real]


def test_everything_is_imported_by_one_name():
    """`harness.x` and `splitbrain.harness.x` would be two modules, with two of every class."""
    wrong = [f"{name_of(path)}: {name}" for path in FILES for name in imported(path) if name.split(".")[0] in PACKAGES]
    assert wrong == []


def test_the_command_line_imports_no_heavy_package_before_it_needs_one():
    program = "import sys, splitbrain.harness.cli; print(' '.join(sys.modules))"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=True)
    loaded = set(done.stdout.split())
    assert not loaded & {"numpy", "docker", "requests", "paramiko", "uvloop", "pytest"}


# -- the record of a run -----------------------------------------------------------------------------------------------

HARNESS = ROOT / "harness"
RUN_FOLDERS = (
    *("run", "vm", "checks", "explore", "nemesis", "cluster", "compose", "environments", "systems"),
    *("workloads", "generator", "clients", "nodes"),
)
"""The folders whose code a run executes."""

PROCESS_ACTIONS = r"(start|stop|kill|kill_role|pause|pause_role|resume|upgrade)"


def find_functions(folders: Iterable[str], matches: Callable[[ast.AST], object]) -> set[str]:
    """Return the functions with a matching node, such as `run/launch.py:run_here`."""
    found = set()
    for path in (path for folder in folders for path in (HARNESS / folder).rglob("*.py")):
        definitions = [node for node in nodes_of(path) if isinstance(node, Function)]
        for match in filter(matches, nodes_of(path)):
            enclosing = (node.name for node in definitions if node.lineno <= match.lineno <= node.end_lineno)
            found.add(f"{path.relative_to(HARNESS)}:{next(enclosing, '')}")
    return found


def find_files(folders: Iterable[str], matches: Callable[[ast.AST], object]) -> set[str]:
    return {place.partition(":")[0] for place in find_functions(folders, matches)}


def is_action_of(owner: str) -> Callable[[ast.AST], object]:
    """Return a test for the use of a method that stops or starts processes, on an object that matches the pattern."""
    return lambda node: (
        isinstance(node, ast.Attribute)
        and re.fullmatch(PROCESS_ACTIONS, node.attr)
        and re.fullmatch(owner, ast.unparse(node.value))
    )


def is_call_of(node: ast.AST, *names: str) -> bool:
    return isinstance(node, ast.Call) and getattr(node.func, "attr", getattr(node.func, "id", None)) in names


def replaces(*fields: str) -> Callable[[ast.AST], object]:
    return lambda node: is_call_of(node, "replace") and any(keyword.arg in fields for keyword in node.keywords)


def test_only_the_cluster_stops_and_starts_nodes():
    assert find_files(["."], is_action_of(r".*(environment|programs|machines|deployment)")) == {"cluster/nodes.py"}


def test_an_environment_stops_and_starts_a_node_only_when_asked_for_just_that():
    """So `set_disk`, for example, must not kill. `LiveNodes.find_unrecorded` checks the same in every run."""
    places = find_functions(
        ["environments", "compose"], is_action_of(r"self|super\(\)|target|self\._?(nodes|servers)\[.*")
    )
    others = {place for place in places if not re.fullmatch(rf".*:({PROCESS_ACTIONS}|setup|_start_first_time)", place)}
    assert others <= {
        "compose/running/environment.py:_start_until_nodes_run",  # a part of the setup
        # These simulate what a process or its machine does.
        *("environments/sim/loop.py:step", "environments/sim/programs/node.py:terminate"),
        *("environments/sim/programs/process.py:_apply_output", "environments/sim/programs/process.py:_finish_step"),
        *("environments/sim/raft/server.py:_fail", "environments/sim/raft/server.py:lose_power"),
    }


def test_only_one_class_words_a_warning():
    def is_warning(node):
        return isinstance(node, ast.Constant) and str(node.value).lower().startswith("warning:")

    assert find_files([*RUN_FOLDERS, "definition"], is_warning) == {"nodes/warnings.py"}


def test_every_warning_says_what_to_do():
    def lacks_advice(node: ast.AST) -> bool:
        if not isinstance(node, ast.Call):
            return False
        function = ast.unparse(node.func)
        if function == "Gap" and node.args and ast.unparse(node.args[0]) == "Effect.WARN":
            return len(node.args) < 4
        return function.endswith("warnings.add") and len(node.args) < 3

    assert not find_functions([""], lacks_advice)


def test_the_results_are_built_once():
    """Only what is known after the results exist may be added: by a wrapper, by a second run, or about their text."""
    assert find_functions(["."], lambda node: is_call_of(node, "Results")) == {
        "checks/results.py:build_results",
        "checks/stopped.py:begin_checkpoint",  # a run that is stopped never comes to `build_results`
    }

    def amends_results(node):
        return is_call_of(node, "replace") and node.args and ast.unparse(node.args[0]) == "results"

    assert find_functions(RUN_FOLDERS, amends_results) == {
        *("checks/results.py:add_doubts", "checks/results.py:add_warning"),
        "run/runner.py:_compare_with_second_run",
    }


def test_only_a_doubt_in_the_ledger_takes_back_a_verdict():
    after_checkers = {*RUN_FOLDERS} - {"workloads"}  # a workload's `check` is what gives a history its verdict
    assert find_functions(after_checkers, replaces("verdict", "checks")) == {
        "checks/doubts.py:_apply",
        "checks/results.py:add_doubts",
        "run/secrets.py:hide_in_checks",  # it changes only texts
        # These give a stopped run its first verdict.
        *("checks/stopped.py:judge_stopped_run", "run/files/checkpoint.py:_build"),
    }
    judging = find_files(RUN_FOLDERS, lambda node: is_call_of(node, "Check", "Judgement"))
    assert {file.partition("/")[0] for file in judging} == {"checks"}
    assert find_files(["."], lambda node: is_call_of(node, "Excuse", "Downtime")) == {"cluster/ledger.py"}


# -- recovery ----------------------------------------------------------------------------------------------------------


def test_recovery_returns_its_findings_instead_of_assigning_them():
    def assigns_to_another_object(node):
        is_assigned = isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)
        return is_assigned and ast.unparse(node.value) != "self"

    assert find_functions(["run/recovery"], assigns_to_another_object) == set()
    assert not imports_of("run.recovery") & {"run.session", "checks.observations"}


def test_only_the_clock_of_a_recovery_reads_its_timeouts():
    def reads_timeout(node):
        return isinstance(node, ast.Attribute) and re.search(
            r"recovery_limit_s|system\.convergence_s", ast.unparse(node)
        )

    assert find_files(["run/recovery"], reads_timeout) == {"run/recovery/clock.py"}


@pytest.mark.parametrize(
    ("package", "folders"),
    [("run", ["rounds", "recovery", "operations", "files"]), ("compose", ["guess", "running", "model"])],
)
def test_the_folders_of_a_package_import_only_later_folders(package, folders):
    for position, folder in enumerate(folders):
        earlier = tuple(f"{package}.{other}" for other in folders[:position])
        assert [name for name in imports_of(f"{package}.{folder}") if name.startswith(earlier)] == []


# -- purity ------------------------------------------------------------------------------------------------------------


def calls(path: Path) -> Iterator[tuple[str, ast.Call]]:
    """Return each call, with the text of what is called."""
    for node in nodes_of(path):
        if isinstance(node, ast.Call):
            yield ast.unparse(node.func), node


def test_the_list_of_pure_files_is_up_to_date():
    assert [path for path in PURE if not path.exists()] == []


def test_pure_files_import_nothing_that_waits_or_reads_a_clock():
    wrong = {name_of(path): packages_imported(path) & IMPURE_MODULES for path in PURE}
    assert {path: modules for path, modules in wrong.items() if modules} == {}


def test_pure_files_draw_only_from_streams_that_they_are_given():
    global_random = {f"random.{name}" for name in GLOBAL_RANDOM}
    wrong = [f"{name_of(path)}: {name}" for path in PURE for name in imported(path) if name in global_random]
    wrong += [
        f"{name_of(path)}:{call.lineno} {name}"
        for path in PURE
        if "random" in imported(path)  # otherwise it is an argument of that name
        for name, call in calls(path)
        if name in global_random
    ]
    assert wrong == []


def test_pure_files_seed_every_stream():
    wrong = [
        f"{name_of(path)}:{call.lineno}"
        for path in PURE
        for name, call in calls(path)
        if name in ("Random", "random.Random") and not call.args
    ]
    assert wrong == []


def test_pure_files_do_not_depend_on_identities():
    found = {name_of(path): [call.lineno for name, call in calls(path) if name in IDENTITY] for path in PURE}
    assert {path for path, lines in found.items() if lines} == set(HARMLESS)


# -- house rules -------------------------------------------------------------------------------------------------------


def test_every_file_says_what_it_is_responsible_for():
    """Except those that are empty and only mark a package."""
    assert [name_of(path) for path in FILES if path.read_text().strip() and not ast.get_docstring(tree_of(path))] == []


def test_nothing_is_left_to_do():
    words = ("TODO", "FIXME", "XXX", "NotImplementedError")
    assert [f"{name_of(path)}: {word}" for path in FILES for word in words if word in path.read_text()] == []


def test_no_exception_is_caught_without_its_type():
    handlers = [(path, node) for path in FILES for node in nodes_of(path) if isinstance(node, ast.ExceptHandler)]
    assert [f"{name_of(path)}:{node.lineno}" for path, node in handlers if node.type is None] == []


def test_patterns_are_compiled_when_they_are_first_used():
    """`re` remembers them. To compile them all would take longer than many a command."""
    wrong = [
        f"{name_of(path)}:{node.lineno}"
        for path in FILES
        for node in outside_functions(tree_of(path))
        if isinstance(node, ast.Call) and ast.unparse(node.func) == "re.compile"
    ]
    assert wrong == []


def test_functions_fit_on_a_screen():
    assert [(where, lines) for where, lines in functions() if lines > MAX_FUNCTION_LINES] == []


LAUNCHING_FOLDERS = ("agent", "clients", "compose", "environments", "vm")
OWN_PROGRAMS = {
    "agent/launcher/probe.py:_try_daemon",
    "agent/processes/commands.py",  # the agent has dropped the other variables when it started
    "agent/processes/pid_file.py",
    "agent/processes/tree.py",
    "compose/model/values.py",
    "compose/running/environment.py:_call_compose",
    "environments/local/namespaces.py",
    "environments/sim/programs/virtual_kernel/fork_server.py",  # its variables are those that the launcher has sent
    "vm/needs.py",
}
"""The files and functions that copy all variables for something other than a node or a client."""


def test_a_node_inherits_variables_only_through_one_function():
    def copies_variables(node):
        if isinstance(node, ast.Dict):
            copied = [value for key, value in zip(node.keys, node.values, strict=True) if key is None]
            return "os.environ" in map(ast.unparse, copied)
        if isinstance(node, ast.BinOp):
            return "os.environ" in map(ast.unparse, (node.left, node.right))
        return is_call_of(node, "dict", "copy", "items") and re.fullmatch(
            r"dict\(os\.environ.*|os\.environ\.\w+\(\)", ast.unparse(node)
        )

    places = find_functions(LAUNCHING_FOLDERS, copies_variables)
    assert {place for place in places if not {place, place.partition(":")[0]} & OWN_PROGRAMS} == set()


def test_no_container_with_a_network_gets_the_proxies_of_docker():
    def gets_proxies(node):
        if not is_call_of(node, "create", "run") or not ast.unparse(node.func).startswith("client.containers."):
            return False
        keywords = set(map(ast.unparse, node.keywords))
        return not keywords & {"use_config_proxy=False", "network_mode='none'"}

    assert find_functions(["."], gets_proxies) == set()
