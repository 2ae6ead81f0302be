"""The entry point of `splitbrain` and `python -m splitbrain`. Ctrl-C exits without a traceback even during imports."""

import signal

if signal.getsignal(signal.SIGINT) is signal.default_int_handler:  # until `main` installs its handler
    signal.signal(signal.SIGINT, signal.SIG_DFL)

from splitbrain.harness.cli import main

if __name__ == "__main__":
    main()
