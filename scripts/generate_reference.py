"""Write docs/reference/ from the code: `make reference`."""

from __future__ import annotations

import argparse
from pathlib import Path

from reference import api, commands, stored_files

DIRECTORY = Path(__file__).resolve().parents[1] / "docs" / "reference"


def generate_pages() -> dict[str, str]:
    """Return the text of each page by its file name."""
    return {**commands.generate_pages(), **api.generate_pages(), **stored_files.generate_pages()}


def main() -> None:
    """Write the pages, and remove any others from their directory."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--new-fields", action="store_true", help="only print the stored fields that this release adds")
    if parser.parse_args().new_fields:
        print(stored_files.format_new_names())
        return

    pages = generate_pages()
    DIRECTORY.mkdir(exist_ok=True)
    for path in DIRECTORY.glob("*.md"):
        if path.name not in pages:
            path.unlink()
    for name, text in pages.items():
        (DIRECTORY / name).write_text(text, encoding="utf-8")


if __name__ == "__main__":
    main()
