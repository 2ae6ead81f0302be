"""Histories may have erases, removes and damaged values, and registers may be eventually consistent."""
from splitbrain import Operation, check


def find_anomaly(model, *rows, **options):
    history = [
        Operation(process=process, f=f, value=value, result=result, call_time=turn, return_time=turn + 0.5)
        for turn, (process, f, value, result) in enumerate(rows)
    ]
    result = check(history, model, **options)
    assert result.verdict != "unknown"
    return result.violation and result.violation.anomaly


write = 0, "write", 1, None
erased = write, (0, "read", None, 1), (0, "erase", None, None)
removed = (0, "add", 1, None), (0, "read", None, [1]), (0, "remove", 1, None)
for level in ("linearizable", "eventual"):
    assert find_anomaly("register", *erased, (0, "read", None, None), consistency=level) is None
    assert find_anomaly("register", *erased, (0, "read", None, 1), consistency=level) == "resurrected value"
    assert find_anomaly("set", *removed, (0, "read", None, [1]), consistency=level) == "resurrected element"
    assert find_anomaly("register", write, (0, "read", None, {"damaged": "cut"}), consistency=level) == "damaged value"
final = (0, "final-read", None, 1), (1, "final-read", None, 2)
assert find_anomaly("register", write, (1, "write", 2, None), *final) == "diverged replicas"
