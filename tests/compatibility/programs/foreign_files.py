"""`splitbrain check` on other programs' files: --format csv, --field, --order, and --init by key or unknown."""
from pathlib import Path

from kit import cli, cli_json
from splitbrain import Operation, check

Path("table").write_text("client,op,key,value,got,start,end\n0,write,a,6,,0.3,0.4\n1,read,a,,5,0.1,0.2\n")
table = ("check", "table", "--format", "csv", "--order", "time")
cli(*table, code=254)
cli(*table, "--field", "result=got", "--init", "unknown")
assert "got" in cli_json(*table, "--field", "result=got", "--init", '{"a": 4}', code=1)["files"][0]["note"]

result = check([Operation(f="read", result="0", call_time=0, return_time=1)], "counter")
assert result.verdict == "unknown" and result.question
