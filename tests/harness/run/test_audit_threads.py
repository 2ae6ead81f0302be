"""The duties of an audit share a node's threads fairly."""

from hypothesis import given
from hypothesis import strategies as st

from splitbrain.harness.environments.sim.loop import Loop, SimRuntime
from splitbrain.harness.run.recovery.threads import Threads


@given(st.integers(1, 3), st.lists(st.lists(st.integers(1, 5), max_size=4), min_size=1, max_size=6))
def test_each_thread_has_one_holder_and_nobody_is_overtaken(count, durations_s):
    runtime = SimRuntime(Loop())
    threads = Threads(runtime, range(count))
    asked, served, held = [], [], set()

    async def work(worker):
        for duration_s in durations_s[worker]:
            asked.append(worker)
            async with threads.take() as thread:
                assert thread not in held
                held.add(thread)
                served.append(worker)
                await runtime.sleep(duration_s)
                held.remove(thread)

    runtime.run(lambda: runtime.on_all(range(len(durations_s)), work))
    assert served == asked
    assert not threads.is_in_use
