import shlex

import pytest

from support.processes.check_command import run


@pytest.fixture(params=[50_000, 0], ids=["short", "in columns"])
def expect(request, tmp_path, monkeypatch):
    """Return a function that checks a file with some options, and asserts the exit code and a part of the output."""
    monkeypatch.setattr("splitbrain.checkers.history.columnar.columns.MAX_CACHED_OPERATIONS", request.param)

    def expect(text, code, said="", options=""):
        (tmp_path / "h").write_text(text)
        ended = run(tmp_path / "h", *(shlex.split(options) if "'" in options else options.split()))
        assert ended.exit_code == code, ended
        assert said in ended.stdout + ended.stderr, ended
        return ended

    return expect
