"""Execute a command with only the variables that `pass_variables` in cluster.sh allows: `variables.py COMMAND...`."""

import os
import signal
import sys
from fnmatch import fnmatchcase


def main() -> None:
    patterns = os.environ["REPORT_VARIABLES"].split()
    passed = {name: value for name, value in os.environ.items() if any(fnmatchcase(name, each) for each in patterns)}
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores these, and the command would inherit that
        signal.signal(number, signal.SIG_DFL)
    os.execvpe(sys.argv[1], sys.argv[1:], passed)


if __name__ == "__main__":
    main()
