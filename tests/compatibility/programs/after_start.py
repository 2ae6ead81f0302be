"""`after_start` is called after every start, and `try` has `hook` and `stress`."""
from pathlib import Path

from kit import cli, cli_json, needs
from splitbrain import System

needs(dir(System), "after_start")
cli("init")
Path("hooked.py").write_text('''
import kv_adapter
from splitbrain import System

[Base] = [cls for cls in vars(kv_adapter).values() if isinstance(cls, type) and System in cls.__bases__]

class Hooked(Base):
    settings = {**Base.settings, "log": ["large", "small"]}
    stress_settings = {"log": ["small"]}

    def after_start(self, node, nodes):
        assert node in nodes

class Broken(Base):
    def after_start(self, node, nodes):
        raise ValueError("no key")
''')
RUN = ["run", "--env", "sim", "--nodes", 1, "--nemesis", "kill", "--interval", 1, "--time-limit", 3, "--seed", 1, "--startup-timeout", 5]
cli(*RUN, "--system", "hooked.py:Hooked")
assert "no key" in cli_json(*RUN, "--system", "hooked.py:Broken", code=2)["reason"]
steps = {step["step"]: step["outcome"] for step in cli_json("try", "hooked.py:Hooked", "--env", "sim", "--nodes", 1)["steps"]}
assert (steps["hook"], steps["stress"]) == ("right", "right")
