"""`engine_settings.py DIRECTORY` creates a directory for `DOCKER_CONFIG` that only leads to the reader's engine.

Docker would give the proxies in the reader's `config.json` to every container. The logins stay out as well, since the
directory may be kept.
"""

from __future__ import annotations

import json
import os
import sys
from pathlib import Path

_FILE = "config.json"
_KEPT_KEYS = ("currentContext", "cliPluginsExtraDirs")


def main(directory: Path) -> None:
    original = Path(os.environ.get("DOCKER_CONFIG") or Path.home() / ".docker").absolute()
    directory.mkdir()
    if not os.access(original, os.R_OK):
        return
    for path in original.iterdir():  # contexts, certificates and plugins
        if path.name != _FILE:
            (directory / path.name).symlink_to(path)
    try:
        settings = json.loads((original / _FILE).read_bytes())
    except (OSError, ValueError):  # Docker ignores such a file too
        return
    kept = {key: settings[key] for key in _KEPT_KEYS if key in settings}
    (directory / _FILE).write_text(json.dumps(kept), encoding="utf-8")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
