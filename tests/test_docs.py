"""Every command in the documents exists as it is written, and those that are quick and need nothing are carried out."""

from __future__ import annotations

import contextlib
import importlib.util
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cache
from itertools import pairwise
from pathlib import Path

import pytest
from markdown_it import MarkdownIt

from splitbrain.checkers.linearizability.dispatch import ENGINES_IN_ORDER, WING_GONG
from splitbrain.checkers.models import MODELS
from splitbrain.harness.campaign import directory as campaign
from splitbrain.harness.campaign.gate import baseline
from splitbrain.harness.cli import COMMANDS, build_application
from splitbrain.harness.environments import ENVIRONMENTS
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.report.page.document import CHARTS
from splitbrain.harness.stored_runs import artefact
from splitbrain.harness.stored_runs import catalogue as catalogue
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.workloads import WORKLOADS
from splitbrain.raft_impl.storage import records
from support import ROOT
from support.plugins.sweeps import sweep
from support.processes.ports import reserve_port
from support.processes.preloaded import run_forked
from support.runs.real_runs import assert_correct_under_faults

BESIDE_THE_CODE = [ROOT / name / "README.md" for name in ("checkers", "raft_impl", "examples", "examples/raft_traces")]
DOCUMENTS = [ROOT / "README.md", *sorted((ROOT / "docs").glob("*.md")), *BESIDE_THE_CODE]
REFERENCE = sorted((ROOT / "docs" / "reference").glob("*.md"))
GUIDES = [ROOT / "docs" / name for name in ("campaigns.md", "failures.md")]
"""Documents whose commands are run by a shell, however long they take."""
QUICK_S = 30.0
"""Simulated seconds that take no longer than a test may."""

_BLOCK = re.compile(r"^```(?:sh|console|bash|shell)\n(.*?)^```", re.MULTILINE | re.DOTALL)
_INLINE = re.compile(r"`((?:splitbrain|make|python -m) [^`]+)`")
_PLACEHOLDER = re.compile(r"\.\.\.|\b[A-Z][A-Z_]+\b|[\[\]|<>]")


@dataclass(frozen=True)
class Line:
    """A command as a document has it; what a placeholder stands for is not known, so it cannot be carried out."""

    document: Path
    text: str
    words: tuple[str, ...]

    def __str__(self) -> str:
        return f"{self.document.name}: {self.text}"

    @property
    def complete(self) -> bool:
        return _PLACEHOLDER.search(" ".join(self.words[1:])) is None


def lines_of(document: Path) -> Iterator[Line]:
    text = document.read_text()
    blocks = [block.replace("\\\n", " ").splitlines() for block in _BLOCK.findall(text)]
    for line in [*(line for block in blocks for line in block), *_INLINE.findall(text)]:
        command = re.sub(r"\s+", " ", line.strip().removeprefix("$ ")).removeprefix(".venv/bin/")
        if command.startswith(("splitbrain ", "make ", "python -m ")):
            words = shlex.split(re.match(r"('[^']*'|(?!\|\s)[^;&>])*", command)[0], comments=True)
            yield Line(document, command, tuple(words))


LINES = list(dict.fromkeys(line for document in DOCUMENTS for line in lines_of(document)))


def named(command: str) -> list[Line]:
    return [line for line in LINES if line.words[0] == command]


def options_of(name: str) -> set[str]:
    command = build_application([name]).commands[name]
    return {"--help", *(option for parameter in command.params for option in parameter.opts)}


@pytest.mark.parametrize("line", named("splitbrain"), ids=str)
def test_the_command_and_its_options_exist(line):
    _, name, *rest = line.words
    if name in ("--help", "--version"):
        return
    assert name in COMMANDS
    if name == "container":  # its own options precede the command that it runs, and each has a value
        while rest and rest[0].startswith("--"):
            assert rest[0] in options_of(name)
            rest = rest[2:]
        if not rest or rest[0] == "pytest":
            return
        name, *rest = rest
    given = {word.split("=")[0] for word in rest if word.startswith("--")}
    assert given <= options_of(name)


@pytest.mark.parametrize("line", named("make"), ids=str)
def test_the_target_exists(line):
    targets = re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE)
    assert {word for word in line.words[1:] if "=" not in word and word.islower()} <= set(targets)


@pytest.mark.parametrize("line", named("python"), ids=str)
def test_the_module_exists(line):
    assert importlib.util.find_spec(line.words[2].split(".")[0]) is not None


@pytest.mark.integration
def test_a_node_has_every_option_that_is_named():
    done = subprocess.run(
        [sys.executable, "-m", "splitbrain.raft_impl", "--help"], capture_output=True, text=True, timeout=30
    )
    lines = [line for line in named("python") if line.words[2] == "splitbrain.raft_impl"]
    assert lines
    for line in lines:
        assert all(word.split("=")[0] in done.stdout for word in line.words if word.startswith("--")), line


def quick(line: Line) -> bool:
    """Whether it can be carried out here: it asks for help, or it is a short simulation, or it checks what one left."""
    words = line.words
    if "--help" in words:
        return True
    if not line.complete or "--env" not in words or words[words.index("--env") + 1] != "sim":
        if words[1] in ("runs", "gate", "show", "compare"):
            return line.complete and len(words) > 2  # what they look at was run before, further up in the document
        return words[1] == "check" and words[-1].startswith("store/") and line.complete
    return 0 < simulated_s(line) <= QUICK_S


def simulated_s(line: Line) -> float:
    """Return the time limit multiplied by the number of seeds, or 0 if no time limit is given."""
    words = line.words
    seeds = re.search(r"--seeds (\d+)\.\.(\d+)", " ".join(words))
    runs = int(seeds[2]) - int(seeds[1]) + 1 if seeds else 1
    return runs * float(words[words.index("--time-limit") + 1]) if "--time-limit" in words else 0


def quick_lines(document: Path) -> list[Line]:
    return [line for line in named("splitbrain") if line.document == document and quick(line)]


def total_s(document: Path) -> float:
    return sum(simulated_s(line) for line in quick_lines(document))


FAILING = {
    "README.md": ["splitbrain run --system nats "],
    "campaigns.md": [
        "splitbrain campaign --name bug ",
        "splitbrain gate bug --write-baseline ",
        "splitbrain compare night bug",
    ],
    "failures.md": ["splitbrain run --env sim --mutant Q1 ", "splitbrain replay store/latest"],
}
"""The beginnings of the commands that show a failure, and so must exit with 1. Any other command must exit with 0."""


def expect_exit_code(document: Path, command: str) -> int:
    beginnings = tuple(FAILING.get(document.name, ()))
    return 1 if command.startswith(beginnings) else 0


def test_each_expected_failure_is_a_command_of_its_document():
    for name, beginnings in FAILING.items():
        commands = [line.text for line in LINES if line.document.name == name]
        for beginning in beginnings:
            assert any(command.startswith(beginning) for command in commands), f"{name}: {beginning}"


def pin_seed(words: Sequence[str]) -> list[str]:
    """Return the command with a seed if it is a run without any. With a few seeds, a short run is inconclusive."""
    is_unseeded = words[1] == "run" and not {"--seed", "--help"} & set(words)
    return [*words, "--seed", "1"] if is_unseeded else list(words)


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("document", GUIDES, ids=lambda document: document.name)
def test_a_guide_can_be_followed(document, tmp_path):
    """Run its blocks in order and in one directory, then its inline commands.

    Left out are `git bisect`, which needs a repository, and blocks with prompts, which show a session on real servers.
    """
    text = document.read_text()
    for name, plan in re.findall(r"`(\w+\.toml)`:\n\n```toml\n(.*?)^```", text, re.MULTILINE | re.DOTALL):
        (tmp_path / name).write_text(plan)
    blocks = [block for block in _BLOCK.findall(text) if "dask" not in block or importlib.util.find_spec("distributed")]
    blocks = [block for block in blocks if not block.startswith("$ ") and "git bisect" not in block]
    inline = [command for command in _INLINE.findall(text) if " --" in command and not _PLACEHOLDER.search(command)]
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    for block in [*blocks, *inline]:
        lines = block.strip().splitlines()
        # The codes have a file of their own, since commands in the background write to the output at any time.
        script = "\n".join(f"{line}\necho $? >&3" for line in lines)
        script = f"exec 3>exit-codes.txt\n{script}".replace("8786", str(reserve_port()))
        in_a_session_of_its_own(script, tmp_path, {"PATH": path})
        codes = [int(code) for code in (tmp_path / "exit-codes.txt").read_text().split()]
        expected = [expect_exit_code(document, line) for line in lines]
        assert codes == expected, f"{block}\n{(tmp_path / 'output.txt').read_text()}"


def in_a_session_of_its_own(script: str, directory: Path, variables: dict[str, str]) -> int:
    """Return the script's exit code, after killing what it leaves running. Its output is in output.txt."""
    with (
        (directory / "output.txt").open("w") as output,
        subprocess.Popen(
            ["bash", "-c", script], cwd=directory, env={**os.environ, **variables}, stdout=output, stderr=output,
            start_new_session=True,
        ) as bash,
    ):  # fmt: skip
        try:
            return bash.wait(timeout=300)
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(bash.pid, signal.SIGKILL)


README = ROOT / "README.md"
SIMULATOR_GUIDE = ROOT / "docs" / "simulator.md"
TESTED_ELSEWHERE = README, *GUIDES, SIMULATOR_GUIDE, ROOT / "docs" / "bugs-found.md"
FOLLOWED = [document for document in DOCUMENTS if document not in TESTED_ELSEWHERE and quick_lines(document)]


@pytest.mark.slow
@pytest.mark.rotated
def test_the_simulator_guide_finds_shrinks_and_fixes_its_bug(tmp_path):
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    lines = "".join(_BLOCK.findall(SIMULATOR_GUIDE.read_text())).splitlines()
    lines.insert(-3, "pytest test_partition.py")  # before the fix
    script = "\n".join(f"{line}; echo exit code $?" for line in lines)
    in_a_session_of_its_own(script, tmp_path, {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"})
    output = (tmp_path / "output.txt").read_text()
    assert re.findall(r"(?m)^exit code (\d+)", output) == list("01101000"), output
    assert re.search(r"shrunk +faults \d+ -> 1,", output)
    assert re.search(r"output .* confirmed by (n\d), \1", output)


@pytest.mark.integration
@pytest.mark.parametrize("document", sweep(sorted(FOLLOWED, key=total_s), few=1), ids=lambda document: document.name)
def test_what_is_quick_can_be_done_as_it_is_written(document, tmp_path):
    """In the order of the document and in one directory, as a reader would."""
    for line in quick_lines(document):
        done = run_forked(*pin_seed(line.words)[1:], cwd=tmp_path, timeout=120)
        assert done.returncode == expect_exit_code(document, line.text), f"{line}\n{done.stdout}{done.stderr}"
        assert done.stdout


SIMULATED_BUGS = [line for line in LINES if line.document.name == "bugs-found.md" and "sim" in line.words]


@pytest.mark.slow
@pytest.mark.skipif(sys.version_info[:2] != (3, 11), reason="the page's seeds are for the Python of Debian 12")
@pytest.mark.parametrize("line", SIMULATED_BUGS, ids=str)
def test_the_seed_of_a_known_bug_still_shows_it(line, tmp_path):
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    done = run_forked(*line.words[1:], "--json", cwd=tmp_path, timeout=300)
    assert json.loads(done.stdout)["checks"]["linearizable"]["verdict"] == "invalid"


_TESTED_FROM_A_WHEEL = re.compile(r"splitbrain (campaign|gate|replay|shrink) ")
"""The commands of the README that test_installed.py runs."""

_UNTIL_CAUGHT = "--fail-fast --time-limit 120"
"""The bug of NATS is a race, which a busy machine may need longer to show than the README allows."""


def has_nats_with_its_bug(path: str) -> bool:
    program = shutil.which("nats-server", path=path)
    return program is not None and b"v2.9.10" in subprocess.check_output([program, "-v"], timeout=60)


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.waits
def test_the_readme_can_be_followed_as_it_is_written(tmp_path):
    """By a shell that knows of splitbrain what the README has told it, and in one directory."""
    environment = Path(sys.prefix)
    if not (environment / "bin" / "activate").exists():
        pytest.skip(f"{environment} was not made by `make setup`")
    (tmp_path / ".venv").symlink_to(environment)
    variables = {"PATH": "/usr/sbin:/usr/bin:/bin", "HOME": str(tmp_path), "SPLITBRAIN_STATE": str(tmp_path / "state")}
    blocks = re.findall(r"^```sh\n(.*?)^```", README.read_text(), re.MULTILINE | re.DOTALL)
    lines = [line for block in blocks for line in block.splitlines()]
    entering = next(line for line in lines if "activate" in line)
    before, after = lines[: lines.index(entering)], lines[lines.index(entering) + 1 :]
    assert all(line.startswith("make ") for line in before), "nothing of ours is on the path yet"
    todo = [line for line in after if _TESTED_FROM_A_WHEEL.match(line) is None]
    assert len(todo) >= 4
    for line in todo:
        command = " ".join(pin_seed(line.split()))
        if "--system nats" in line:
            if not has_nats_with_its_bug(variables["PATH"]):
                continue
            command += f" {_UNTIL_CAUGHT}"
        done = subprocess.run(
            ["sh", "-c", f"{entering} && {command}"],
            cwd=tmp_path,
            env=variables,
            capture_output=True,
            text=True,
            timeout=300,
        )
        if "--env local" in line and "--nemesis explore" in line and done.returncode == 2:
            # On real nodes, one fault may hit during the outage of another. No other doubt is accepted.
            assert_correct_under_faults((tmp_path / "store/latest/results.json").read_text())
        else:
            assert done.returncode == expect_exit_code(README, line), f"{line}\n{done.stdout}{done.stderr}"
        assert done.stdout, line


@pytest.mark.integration
def test_nothing_is_installed_by_the_name_of_splitbrain_alone():
    """On a public index that name is not ours."""
    files = [*DOCUMENTS, ROOT / "action.yml", ROOT / "Makefile"]
    files += [path for name in ("ready", "scripts", ".github", "harness") for path in (ROOT / name).rglob("*")]
    texts = {path: path.read_text(encoding="utf-8") for path in files if path.is_file() and path.suffix != ".pyc"}
    named = re.compile(r"\b(?:pip|uv|pipx)\b[^\n]*\binstall\b[^\n]*\bsplitbrain\b(?!/)(?!\[[\w,]+\] @)[^\n]*")
    assert {str(path): named.findall(text) for path, text in texts.items() if named.search(text)} == {}


def read_manual() -> str:
    """Return the text of the guides and of the generated reference."""
    return "".join(page.read_text() for page in [*DOCUMENTS, *REFERENCE])


def test_the_guides_name_every_command():
    """By itself or, where there is a target for it, by that target."""
    text = "".join(document.read_text() for document in DOCUMENTS)
    assert [name for name in COMMANDS if f"splitbrain {name}" not in text and f"make {name}" not in text] == []


def test_the_manual_names_every_option():
    text = read_manual()
    named = set(re.findall(r"(?<![\w-])--[a-z][a-z-]*", text))
    missing = {name: [one for one in options_of(name) - named if one.startswith("--")] for name in COMMANDS}
    assert {name: options for name, options in missing.items() if options} == {}


INTERNAL = {"SPLITBRAIN_BUILT_IMAGES", "SPLITBRAIN_COMMAND_ID", "SPLITBRAIN_NAMESPACE"}
"""Variables that only splitbrain sets."""


def test_the_manual_names_every_variable():
    text = read_manual()
    sources = [path for name in ("harness", "raft_impl") for path in (ROOT / name).rglob("*.py")]
    used = {variable for path in sources for variable in re.findall(r'"(SPLITBRAIN_[A-Z_]+)"', path.read_text())}
    assert used - INTERNAL - set(re.findall(r"SPLITBRAIN_[A-Z_]+", text)) == set()


REGISTERED = {
    ("../checkers/README.md", "engine"): [engine.name for engine in (*ENGINES_IN_ORDER, WING_GONG)],
    ("faults.md", "fault"): FAULTS,
    ("models.md", "model"): MODELS,
    ("failures.md", "from top to bottom"): [chart.title.lower() for chart in CHARTS],
    ("environments.md", "environment"): ENVIRONMENTS,
    ("systems.md", "`--system`"): SYSTEMS,
    ("workloads.md", "workload"): WORKLOADS,
}
"""Whatever is built in, by the document and the head of the table that lists it."""


@pytest.mark.parametrize(("document", "head"), REGISTERED, ids=lambda word: word.strip("`"))
def test_whatever_is_built_in_has_a_row(document, head):
    text = (ROOT / "docs" / document).read_text()
    tables = re.findall(rf"^\| {re.escape(head)} \|.*\n\|[-|]+\n((?:\|.*\n)+)", text, re.MULTILINE)
    rows = {name for table in tables for row in table.splitlines() for name in re.split(r"[`,: ]+", row.split("|")[1])}
    missing = [name for name in REGISTERED[document, head] if name not in rows]
    assert missing == [], f"docs/{document}: the table `{head}` has no row for {', '.join(missing)}"


FORMATS = {
    "artefact": artefact.FORMAT,
    "campaign": campaign.SCHEMA,
    "baseline": baseline.SCHEMA,
    "catalogue": catalogue.SCHEMA,
    "Raft log": records.FORMAT,
}


def test_every_format_that_was_ever_written_has_a_row():
    text = (ROOT / "docs" / "compatibility.md").read_text()
    wanted = [f"{name} {number}" for name, newest in FORMATS.items() for number in range(1, newest + 1)]
    assert [row for row in wanted if f"\n| {row} |" not in text] == []


def test_the_program_for_users_of_porcupine_runs():
    (program,) = re.findall(
        r"```python\n(.*?)^```", (ROOT / "docs" / "jepsen.md").read_text(), re.MULTILINE | re.DOTALL
    )
    exec(program, {})


PAGES = [*DOCUMENTS, *REFERENCE, ROOT / "CHANGELOG.md", ROOT / "CONTRIBUTING.md"]


def links_of(page: Path) -> list[str]:
    """Return the targets of the links and images that stay inside the repository."""
    tokens = [child for token in MarkdownIt("js-default").parse(page.read_text()) for child in token.children or ()]
    targets = [str(token.attrs[name]) for token in tokens for name in ("href", "src") if name in token.attrs]
    return [target for target in targets if "://" not in target]


@cache
def anchors_of(page: Path) -> list[str]:
    """Return the anchors that GitHub gives the headings."""
    pairs = pairwise(MarkdownIt().parse(page.read_text()))
    headings = [text.content for opening, text in pairs if opening.type == "heading_open"]
    return [re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings]


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_links_lead_to_files_and_headings_that_exist(page):
    def is_broken(link):
        path, _, anchor = link.partition("#")
        target = page.parent / path if path else page
        return not target.exists() or (anchor and anchor not in anchors_of(target))

    assert [link for link in links_of(page) if is_broken(link)] == []


@pytest.mark.integration
@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_the_site_nests_lists_and_tables_as_github_does(page):
    """MkDocs needs an indentation of four spaces, whereas GitHub accepts two."""
    markdown = pytest.importorskip("markdown")
    pytest.importorskip("pymdownx")
    tags = re.compile(r"</?(?:ul|ol|li|table|pre)\b")
    on_github = MarkdownIt().enable("table").render(page.read_text())
    on_site = markdown.markdown(page.read_text(), extensions=["tables", "pymdownx.superfences"])
    assert tags.findall(on_site) == tags.findall(on_github)


@pytest.mark.parametrize("page", REFERENCE, ids=lambda page: page.name)
def test_generated_headings_have_distinct_anchors(page):
    """Anchors ignore case, so a link to `nemesis` could lead to `NEMESIS`."""
    anchors = anchors_of(page)
    assert {anchor for anchor in anchors if anchors.count(anchor) > 1} == set()


def test_the_readme_links_to_every_page():
    linked = {ROOT / link.partition("#")[0] for link in links_of(README)}
    assert set(PAGES) - linked == {README}


NAMED_BY_RELEASES = ["api", "campaigns", "clients", "compatibility", "systems", "watches"]
"""The pages to which the messages and the generated files of released versions refer."""


def test_the_pages_that_releases_refer_to_stay():
    assert [name for name in NAMED_BY_RELEASES if not (ROOT / "docs" / f"{name}.md").exists()] == []


def test_the_source_refers_only_to_pages_that_exist():
    folders = ("benchmarks", "checkers", "examples", "harness", "raft_impl", "ready")
    files = [
        path for folder in folders for path in (ROOT / folder).rglob("*") if path.suffix in (".py", ".in", ".toml")
    ]
    named = {page for path in files for page in re.findall(r"(?<![/\w])docs/[\w/-]+\.md", path.read_text())}
    assert named
    assert [page for page in named if not (ROOT / page).exists()] == []


def test_there_is_something_to_check():
    assert LINES
