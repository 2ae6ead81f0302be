"""The priority queue by its function and by its name, and `contains` of sets."""

from splitbrain import Operation, check, models


def verdict(model, *rows):
    operations = [
        Operation(f=f, value=value, result=result, call_time=2 * turn, return_time=2 * turn + 1)
        for turn, (f, value, result) in enumerate(rows)
    ]
    return check(operations, model).verdict


assert verdict(models.priority_queue([2]), ("enqueue", 1, None), ("dequeue", None, 1)) == "valid"
assert verdict("priority-queue", ("enqueue", 2, None), ("enqueue", 1, None), ("dequeue", None, 2)) == "invalid"
assert verdict("set", ("add", 1, None), ("contains", 1, True), ("contains", 2, False)) == "valid"
assert verdict("set", ("add", 1, None), ("contains", 1, False)) == "invalid"
