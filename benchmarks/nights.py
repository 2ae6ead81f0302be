"""How many nights a known bug turns red, if the baseline is written again after each red night; JSON on stdout.

    python benchmarks/nights.py [--nights 20] [--runs 20] [--store DIR] -- --env sim --mutant Q1 --nemesis all

The words after `--` are options of `splitbrain campaign`. Each night has new seeds, and all nights share a store. A
night is red if its gate finds a failure that the baseline does not accept.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from splitbrain.harness.failures.signature import Signature


def run_night(number: int, runs: int, options: Sequence[str], store: Path) -> dict[str, Any]:
    """Run and gate a campaign, add its failures to the baseline, and return what was new."""
    baseline = store / "known.json"
    command = [sys.executable, "-m", "splitbrain", "campaign", *options, "--store", str(store), "--gate", "--json"]
    command += ["--seeds", f"{(number - 1) * runs + 1}..{number * runs}", "--write-baseline", str(baseline)]
    if baseline.exists():
        command += ["--baseline", str(baseline)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if not done.stdout:
        sys.exit(done.stderr)
    gate = json.loads(done.stdout)["gate"]
    new = [str(Signature(**group["signature"])) for group in gate["failures"] if not group["known"]]
    return {"night": number, "gate": gate["verdict"], "invalid_runs": gate["counts"]["invalid"], "new": new}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--nights", type=int, default=20)
    parser.add_argument("--runs", type=int, default=20, help="in each night")
    parser.add_argument(
        "--store", type=Path, help="where to keep the runs and the baseline; by default they are deleted"
    )
    parser.add_argument("options", nargs="+", help="of each campaign")
    given = parser.parse_args()
    nights = []
    with TemporaryDirectory(prefix="splitbrain-nights-") as scratch:
        store = given.store or Path(scratch)
        store.mkdir(exist_ok=True)
        for number in range(1, given.nights + 1):
            nights.append(run_night(number, given.runs, given.options, store))
            print(json.dumps(nights[-1]), file=sys.stderr)
    print(json.dumps({"red": [night["night"] for night in nights if night["new"]], "nights": nights}, indent=2))


if __name__ == "__main__":
    main()
