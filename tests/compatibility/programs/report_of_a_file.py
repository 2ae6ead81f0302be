"""`splitbrain report FILE` with the options of `check` that say what a file means."""
from pathlib import Path

from kit import cli

Path("table").write_text("client,op,value,got,start,end\n0,write,6,,0.3,0.4\n1,read,,5,0.1,0.2\n")
table = ("report", "table", "--format", "csv", "--order", "time", "--field", "result=got")
cli(*table, "--model", "queue", code=254)
assert not Path("table.html").exists()
for initial, verdict in (("5", "valid"), ("4", "invalid")):
    cli(*table, "--model", "register", "--init", initial)
    assert f"table: {verdict}" in Path("table.html").read_text()
