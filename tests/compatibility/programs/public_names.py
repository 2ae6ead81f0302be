"""Names for those who write models and workloads, and models whose state spans keys."""
from splitbrain import ILLEGAL, Anomaly, Completion, Model, ModelError, Operation, Projections, Template, check
from splitbrain.generators import Mix
from splitbrain.models import register
from splitbrain.strategies import schedules

from kit import raises

assert check([Operation(f="read", result=1, call_time=0, return_time=1)], register(initial=1)).verdict == "valid"


def step(held, operation):
    return ILLEGAL if held else operation.key


both = [Operation(process=0, f="enter", key="kitchen", call_time=0, return_time=10),
        Operation(process=1, f="enter", key="cellar", call_time=20, return_time=30)]
assert "per_key" in str(raises(ModelError, check, both, Model("one holder", None, step)))
assert check(both, Model("one holder", None, step, per_key=False)).verdict == "invalid"
assert check(both, Model("one holder", None, step, per_key=True)).verdict == "valid"
