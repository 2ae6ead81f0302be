"""`splitbrain container`: its options, and the exit code of the command in it. A stand-in for `docker` has every image."""
import os
from pathlib import Path

from kit import cli

Path("bin").mkdir()
Path("bin/docker").write_text("""#!/bin/sh
echo "$@" >>calls.txt
case "$1 $2" in
"info "*) echo '{}' ;;
"image inspect") echo sha256:1 ;;
"container inspect") echo '{"Status": "exited", "Running": false, "Error": "", "OOMKilled": false, "ExitCode": 1}' ;;
esac
""")
Path("bin/docker").chmod(0o755)
ENV = {"PATH": f"{Path('bin').absolute()}:{os.environ['PATH']}", "TOKEN": "1"}

OPTIONS = ["--base-image", "mine", "--package", "etcd-server", "--mount", "bin", "--variable", "TOKEN", "--variable", "MODE=fast"]
cli("container", *OPTIONS, "run", "--system", "etcd", "--nemesis", "partition,kill", env=ENV, code=1)
assert "run --env local --system etcd --nemesis partition,kill" in Path("calls.txt").read_text()
cli("container", "run", "--env", "local", env=ENV, code=1)
cli("container", "pytest", "test_it.py", env=ENV, code=1)
