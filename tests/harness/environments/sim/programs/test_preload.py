"""A program cannot tell that its libraries were imported before it started."""

import pytest

from splitbrain.harness.errors import UsageError
from support.programs.scripted import Simulated

pytestmark = pytest.mark.slow


@pytest.fixture
def simulate_with_libraries(tmp_path):
    def simulate(source, libraries, **tuning):
        (installed := tmp_path / "site-packages").mkdir()
        for name, text in libraries.items():
            (installed / f"{name}.py").write_text(text)
        return Simulated(tmp_path / "run", source, variables={"PYTHONPATH": str(installed)}, **tuning).lines()

    return simulate


def test_a_library_may_keep_or_read_the_arguments(simulate_with_libraries):
    libraries = {"keeps": "from sys import argv", "reads": "import sys; words = sys.argv + []"}
    source = "import keeps, reads; print(keeps.argv, 'x' in keeps.argv, reads.words)"
    lines = simulate_with_libraries(source, libraries, command=["PYTHON", "node.py", "x"])
    assert lines == ["['node.py', 'x'] True ['node.py', 'x']"]


def test_a_program_may_put_another_copy_of_a_library_first(simulate_with_libraries):
    source = "import sys; sys.path.insert(0, 'vendor'); import library; del sys.path[0]"
    files = {"vendor/library.py": "print('own')"}
    assert simulate_with_libraries(source, {"library": "print('installed')"}, files=files) == ["own"]


@pytest.mark.parametrize(
    ("source", "own_copy"),
    [
        ("import framework", "library.py"),
        ("import framework; framework.search('vendor'); import library", "vendor/library.py"),
    ],
)
@pytest.mark.parametrize("ending", ["", "; import time; time.sleep(1000)"])
def test_a_copy_that_comes_too_late_is_refused(simulate_with_libraries, source, own_copy, ending):
    libraries = {"framework": "import library, sys\ndef search(place): sys.path.insert(0, place)", "library": ""}
    with pytest.raises(UsageError, match=rf"already imported \S+/library.py, which \S+/{own_copy} should replace"):
        simulate_with_libraries(source + ending, libraries, files={own_copy: ""})
