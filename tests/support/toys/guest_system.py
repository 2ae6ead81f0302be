"""Redis, with Python code from a variable that runs while the cluster forms. Variables do not change the image."""

import os

from splitbrain.systems import Redis


class Acting(Redis):
    def form(self, nodes):
        exec(os.environ.get("GUEST_ACTION", ""))
