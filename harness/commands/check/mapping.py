"""The file of `--mapping`, which holds the options that say how to read a history. Its keys are their names."""

from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness.errors import UsageError

MAX_BYTES = 1 << 20


class MappingFile(msgspec.Struct, forbid_unknown_fields=True, rename="kebab"):
    """The options, under the names that they have in `CheckFlags`."""

    fields: dict[str, str | list[str]] = msgspec.field(name="field", default_factory=dict)
    renames: dict[str, str] = msgspec.field(name="rename", default_factory=dict)
    results: dict[str, str] = msgspec.field(name="result", default_factory=dict)
    ignore: list[str] = []
    strict: bool | None = None
    empty: str | int | float | bool | None = None
    numbers: str | None = None
    time_zone: str | None = None
    form: str | None = msgspec.field(name="format", default=None)
    failed_cas: str | None = None
    nil_read: str | None = None
    keyed: str | None = None
    order: str | None = None


def read_mapping(path: Path) -> dict[str, Any]:
    """Return the options in a TOML or JSON file as they would be on the command line. Raises UsageError."""
    try:
        with path.open("rb") as file:
            content = file.read(MAX_BYTES + 1)
        if len(content) > MAX_BYTES:
            raise UsageError(f"--mapping {path}: more than {MAX_BYTES:,} bytes; expected a file of options")
        decode = msgspec.json.decode if content.lstrip().startswith(b"{") else msgspec.toml.decode
        mapping = decode(content, type=MappingFile)
    except OSError as error:
        raise UsageError(f"--mapping {path}: {error.strerror}") from None
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        keys = ", ".join(MappingFile.__struct_encode_fields__)
        raise UsageError(f"--mapping {path}: {error}; expected TOML or JSON with the keys {keys}") from None
    options = msgspec.structs.asdict(mapping)
    for name in ("fields", "renames", "results"):
        pairs = options[name].items()
        options[name] = [f"{key}={value if isinstance(value, str) else ','.join(value)}" for key, value in pairs]
    if not isinstance(mapping.empty, str | None):
        options["empty"] = msgspec.json.encode(mapping.empty).decode()
    return {name: value for name, value in options.items() if value is not None}
