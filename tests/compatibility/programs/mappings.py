"""Options that say what a file means, on the command line and in a mapping file, for `check` and `report`."""

import json
from pathlib import Path

from kit import cli, cli_json, needs


def write(name, *rows):
    records = (
        {"In": {"Op": op, "Db": "d", "Key": "k", "Old": old, "New": new}, "Out": out, "Call": 10 * n, "Return": 10 * n + 5,
         "Trace": n}
        for n, (op, old, new, out) in enumerate(rows)
    )
    Path(name).write_text("".join(json.dumps(record) + "\n" for record in records))


write("good.jsonl", (0, None, None, -1), (1, None, 4, None), (2, 4, 5, 4), (0, None, None, 5))
write("bad.jsonl", (0, None, None, -1), (1, None, 4, None), (2, 4, 5, 3), (0, None, None, 5))
FLAGS = (
    *("--field", "f=In.Op", "--field", "key=In.Db,In.Key", "--field", "cas=In.Old,In.New"),
    *("--rename", "0=get,1=set", "--rename", "2=cas", "--empty", "-1", "--result", "cas=previous"),
    *("--numbers", "numeric", "--time-zone", "UTC", "--strict"),
)
cli("check", "good.jsonl", *FLAGS, code=254)
cli("check", "bad.jsonl", *FLAGS, "--ignore", "Trace", code=1)
(row,) = cli_json("check", "good.jsonl", *FLAGS, "--ignore", "Trace", "--linearization")["files"]
assert [op["line"] for op in row["linearization"]] == [1, 2, 3, 4]
needs(row["linearization"][0], "process", "f", "key", "value", "result", "status", "line")

Path("mapping.toml").write_text(
    'strict = true\nignore = ["Trace"]\nempty = -1\nnumbers = "numeric"\ntime-zone = "UTC"\nformat = "jsonl"\n'
    '[field]\nf = "In.Op"\nkey = ["In.Db", "In.Key"]\ncas = ["In.Old", "In.New"]\n'
    '[rename]\n0 = "get"\n1 = "set"\n2 = "cas"\n[result]\ncas = "previous"\n'
)
cli("check", "good.jsonl", "--mapping", "mapping.toml")
report = cli_json("report", "bad.jsonl", "--mapping", "mapping.toml", "--time-limit", "60")
assert report["verdict"] == "invalid"
assert Path(report["report"]).exists()
