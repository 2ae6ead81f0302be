"""Several threads may be the first to decode a type: those of `serve`, of clients, or of callers of `simulate`."""

import subprocess
import sys

import pytest

from support import SUPPORT

SIMULATIONS = """
import sys
from concurrent.futures import ThreadPoolExecutor
from splitbrain import simulate

sys.setswitchinterval(1e-5)
with ThreadPoolExecutor(4) as threads:
    runs = list(threads.map(lambda _: simulate(seed=1, nodes=3, time_limit=1, rate=30, nemesis="none"), range(4)))
assert {run.verdict for run in runs} == {"valid"}
assert len({run.results.digest for run in runs}) == 1
"""


def assert_succeeds(*arguments):
    done = subprocess.run([sys.executable, *arguments], capture_output=True, text=True, timeout=120, check=False)
    assert (done.returncode, done.stderr) == (0, "")


def test_a_type_can_be_decoded_while_another_thread_first_decodes_it():
    assert_succeeds(SUPPORT / "processes" / "decoding_race.py")


@pytest.mark.slow
def test_the_first_simulations_of_a_process_can_run_in_threads():
    assert_succeeds("-c", SIMULATIONS)
