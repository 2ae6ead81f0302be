"""Run `stored/open.py`, with the same arguments, on any Python that splitbrain supports.

It unpacks our own archives with an argument that came with Python 3.11.4. Debian 12 has 3.11.2.
"""

import runpy
import tarfile
from pathlib import Path

if not hasattr(tarfile, "data_filter"):
    extract_all = tarfile.TarFile.extractall
    tarfile.TarFile.extractall = lambda archive, path, **_: extract_all(archive, path)

runpy.run_path(str(Path(__file__).parent / "stored" / "open.py"), run_name="__main__")
