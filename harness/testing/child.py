"""`splitbrain` as the child of a test session: `python -m splitbrain.harness.testing.child PARENT
ARGUMENT...`

If the session is killed, or exits abruptly as with pytest-timeout, the run is interrupted and cleans up.
"""

import runpy
import sys

from splitbrain.harness.campaign.pools.forkserver import terminate_with_parent

if __name__ == "__main__":
    terminate_with_parent(int(sys.argv.pop(1)))
    runpy.run_module("splitbrain", run_name="__main__", alter_sys=True)
