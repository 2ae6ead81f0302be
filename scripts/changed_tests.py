"""Print the test files of the folders that have changed since a commit, for `make test-changed`.

Usage: changed_tests.py BASE. Changes count from where HEAD has left BASE, and need not be committed.
"""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

TESTS = Path("tests")

_OTHER_TESTS = {
    "harness/agent": ["conformance/test_*.py"],
    "harness/environments": ["conformance/test_*.py"],
    "harness/checks": ["harness/evidence/test_*.py"],
    "harness/cluster": ["harness/evidence/test_*.py"],
    "harness/definition": ["harness/evidence/test_*.py", "harness/explore/test_*.py"],
    "harness/explore": ["harness/evidence/test_*.py"],
    "harness/run": ["harness/evidence/test_*.py"],
    "benchmarks": ["test_*benchmark*.py", "test_known_bugs.py"],
    "docker": ["harness/environments/docker/test_*.py"],
    "docs": ["test_doc*.py", "test_reference.py", "test_tutorial.py"],
    "examples": ["harness/systems/test_*.py"],
    "ready": ["harness/campaign/test_ready_files.py"],
    "README.md": ["test_doc*.py"],
}
"""The tests that are not in the mirror of their subject's folder."""

_MATRIX = TESTS / "harness" / "matrix"
_PRODUCT = ("checkers", "docker", "harness", "raft_impl", "requirements.lock", "src")
_AFTER_THE_VERDICT = ("harness/replay", "harness/report", "harness/shrink")
"""The parts of the product that only work on finished runs. Any other part, even a new one, selects the matrix."""


def list_changed_files(base: str) -> list[Path]:
    changed = _run_git("diff", "--name-only", "--no-renames", "-z", "--merge-base", base, "--")
    untracked = _run_git("ls-files", "--others", "--exclude-standard", "-z")
    return [Path(name) for name in (changed + untracked).split("\0") if name]


def _run_git(*arguments: str) -> str:
    return subprocess.run(["git", *arguments], capture_output=True, text=True, check=True, timeout=120).stdout


def find_tests(changed: Path) -> set[Path]:
    """Return the test files to run after a change of this file."""
    if changed.is_relative_to(TESTS / "support"):
        # A folder inside a package of helpers is used as a whole.
        return _find_users(Path(changed.parts[:4][-1]).stem)
    if changed.is_relative_to(TESTS):
        if changed.name == "conftest.py":
            return set(changed.parent.rglob("test_*.py"))
        if changed.match("test_*.py"):
            return {changed} if changed.exists() else set()
        return _find_nearest(changed)

    patterns = [pattern for path, group in _OTHER_TESTS.items() if changed.is_relative_to(path) for pattern in group]
    others = {test for pattern in patterns for test in TESTS.glob(pattern)}
    is_mirrored = (TESTS / changed.parts[0]).is_dir()
    tests = set(others)
    if is_mirrored or not others:
        tests |= _find_nearest(TESTS / changed) | _find_enclosing(changed)
    if _can_affect_verdict(changed):
        tests |= set(_MATRIX.glob("test_*.py"))
    return tests


def _can_affect_verdict(changed: Path) -> bool:
    is_product = any(changed.is_relative_to(path) for path in _PRODUCT)
    return is_product and not any(changed.is_relative_to(path) for path in _AFTER_THE_VERDICT)


def _find_enclosing(source: Path) -> set[Path]:
    """Return the tests of each package around the source file, since a package's tests also run its sub-packages.

    A top-level folder such as `harness` does not count, or every change would select its tests.
    """
    packages = [folder for folder in source.parents if len(folder.parts) > 1]
    return {test for package in packages for test in (TESTS / package).glob("test_*.py")}


def _find_nearest(path: Path) -> set[Path]:
    """Return the tests of the nearest folder above the path that has any."""
    for folder in path.parents:
        if tests := set(folder.glob("test_*.py")):
            return tests
    return set()


def _find_users(helper: str) -> set[Path]:
    """Return the tests that name this module of tests/support, directly or through a conftest.py or another helper."""
    unused = {path: path.read_text() for path in TESTS.rglob("*.py")}
    helpers = [helper]
    tests = set()
    while helpers:
        name = re.escape(helpers.pop())
        # For example `from support.toys.paxos import`, `from support.toys import gossip, paxos`,
        # `SUPPORT / "toys" / "paxos.py"`, `f"{SUPPORT}/toys/paxos.py"`
        # or `with_name("paxos.py")`.
        mention = re.compile(rf"(support|SUPPORT)\b.*\b{name}\b|with_name\(.{name}\b|^(from|import) {name}\b", re.M)
        for path in [path for path, text in unused.items() if mention.search(text)]:
            del unused[path]
            if path.is_relative_to(TESTS / "support"):
                helpers.append(path.stem)
            else:
                tests |= find_tests(path)
    return tests


def main(base: str) -> None:
    try:
        changed = list_changed_files(base)
    except subprocess.CalledProcessError as error:
        reason = error.stderr.partition("\n")[0]
        print(f"cannot compare with {base} ({reason}); name a commit, as in BASE=HEAD~1", file=sys.stderr)
        sys.exit(254)
    tests = sorted({test for path in changed for test in find_tests(path)})
    print(f"changed files since {base}: {len(changed)}; test files to run: {len(tests)}", file=sys.stderr)
    print(*tests)


if __name__ == "__main__":
    main(*sys.argv[1:])
