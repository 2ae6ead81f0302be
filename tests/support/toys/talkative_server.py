"""A register server that tells every secret that it gets. Usage: server.py PORT DIRECTORY BUG --password VALUE

After a restart, it crashes if BUG is `crash`. If BUG is `answer`, reads return its secrets instead.
"""

import base64
import json
import os
import socketserver
import sys
from pathlib import Path
from urllib.parse import quote, urlsplit

port, directory, bug, _, argument = sys.argv[1:]
configured = Path("kv.conf").read_text().split()[-1].rstrip("}")
secrets = [argument, configured, urlsplit(os.environ["BACKUP_URL"]).password]
secrets += [os.environ[name] for name in ("DB_PASSWORD", "API_KEY", "LICENCE")]
told = " ".join(secrets)

for spell in (str, json.dumps, quote, lambda text: base64.b64encode(text.encode()).decode()):
    print("ERROR started with", *map(spell, secrets), flush=True)
print("ERROR connecting with password=" + "".join(reversed("1937-gol-7qZ")), flush=True)

marker = Path(directory, "marker")
has_restarted = marker.exists()
marker.parent.mkdir(exist_ok=True)
marker.touch()
if has_restarted and bug == "crash":
    raise RuntimeError(f"cannot restore with {told}")
values = {}


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        if line := self.rfile.readline():
            key, *written = json.loads(line)
            reply = {"value": told if has_restarted else values.get(key)}
            if written and written[0] % 3 == 2:
                reply = {"error": f"refused {told}"}
            elif written:
                values[key] = written[0]
            self.wfile.write(json.dumps(reply).encode() + b"\n")


socketserver.TCPServer.allow_reuse_address = True
socketserver.TCPServer((os.environ["ADDRESS"], int(port)), Handler).serve_forever()
