"""A register on one node, which first prints some of its variables. Usage: reporting_server.py LABEL [PORT]"""

import json
import os
import socketserver
import sys

NAMES = ("http_proxy", "HTTPS_PROXY", "All_Proxy", "no_proxy", "ftp_proxy", "FORCE_COLOR", "BACKUP_URL", "KC_PROXY")

values = {}


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        if line := self.rfile.readline():
            key, *value = json.loads(line)
            if value:
                values[key] = value[0]
            self.wfile.write(json.dumps(values.get(key)).encode() + b"\n")


if __name__ == "__main__":
    variables = {name: os.environ[name] for name in NAMES if os.environ.get(name)}
    print("variables", sys.argv[1], json.dumps(variables), flush=True)
    if sys.argv[2:]:
        socketserver.TCPServer(("", int(sys.argv[2])), Handler).serve_forever()
