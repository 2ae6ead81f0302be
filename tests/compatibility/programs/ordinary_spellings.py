"""A counter's null is 0, steps may be in capitals, and revisions may be strings or floats."""
from splitbrain import Operation, check


def judge(model, *calls):
    operations = [
        Operation(process=0, f=f, value=value, result=result, call_time=2 * n, return_time=2 * n + 1)
        for n, (f, value, result) in enumerate(calls)
    ]
    return check(operations, model).verdict


assert judge("counter", ("read", None, None), ("add", 2, None), ("read", None, 2)) == "valid"
assert judge("counter", ("add", 2, None), ("read", None, 2), ("read", None, None)) == "invalid"

STEPS = [["APPEND", "x", 1], ["R", "x", [1]]]
assert judge("list-append", ("txn", STEPS, STEPS)) == "valid"

assert judge("watch", ("put", ["a", "x"], "3"), ("watch", [0, "0"], {"events": [[3.0, "a", "x"]]})) == "valid"
