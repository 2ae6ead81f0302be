"""The step `begin to stop`, which calls `stop` of a custom fault in the background."""
from pathlib import Path

from splitbrain import simulate

Path("backed_up.py").write_text('''
import splitbrain
class Client:
    def read(self, key): return values.get(key)
    def write(self, key, value): values[key] = value
values = {}
class Backup(splitbrain.Fault):
    def start(self, node, nodes): return "begun"
    def stop(self, node, nodes): return None
class Kv(splitbrain.System):
    workloads, faults = ["register"], [Backup]
    def command(self, node, nodes): return [node.python, "-m", "http.server", str(node.port)]
    def client(self, node, nodes): return Client()
''')
steps = ["start backup in the background", "wait 200ms", "begin to stop backup", "wait 3s", "stop backup"]
run = simulate(system="backed_up.py", seed=1, nodes=1, rate=20, time_limit=0.1, scenario=steps)
run.assert_valid()
[backup] = run.results.faults
assert backup.end - backup.begin < 3, backup
