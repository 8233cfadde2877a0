"""Change one value in a TOML settings file, keeping comments and layout, and check that nothing else has changed."""

import json
import os
import re
import stat
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from p2pledger.home.config import CONFIG_BYTES_MAX, read_toml
from p2pledger.home.files import read_bounded, replace_file
from p2pledger.home.paths import exists
from p2pledger.primitives.errors import ConfigError
from p2pledger.primitives.text import text_of


def put_setting(table: Any, path: Sequence[str], value: Any) -> None:
    """Set one value in nested tables, creating those that are missing. Raises ConfigError."""
    name, *rest = path
    while rest and name in table:
        table = table[name]
        if not isinstance(table, dict):
            section = ".".join(path[: len(path) - len(rest)])
            raise ConfigError(f"cannot set {'.'.join(path)}, because {section} is not a section")
        name, *rest = rest
    # Add the missing tables in one step. If a section is split across the file, tomlkit hands out copies of new ones.
    for inner in reversed(rest):
        value = {inner: value}
    table[name] = value


def with_setting(text: str, path: Sequence[str], value: Any, source: str) -> str:
    """Return a TOML document with one value set. Raises ConfigError unless that value, and no other, has changed."""
    import tomlkit  # It is optional, and only the commands that edit settings need it.
    from tomlkit.exceptions import TOMLKitError

    wanted = read_toml(text.encode(), source)
    put_setting(wanted, path, value)
    try:
        document = tomlkit.parse(text)
        put_setting(document, path, value)
        edited = tomlkit.dumps(document)
        if read_toml(edited.encode(), source) == wanted:
            return edited
    except (TOMLKitError, ConfigError, ValueError) as error:
        raise _not_editable(source, path, value) from error
    raise _not_editable(source, path, value)


def store_setting(file: Path, path: Sequence[str], value: Any) -> None:
    """Set one value in a settings file durably, and read it back. Raises ConfigError or StoreError."""
    data = read_bounded(file, CONFIG_BYTES_MAX) if exists(file) else b""
    edited = with_setting(text_of(data, str(file), CONFIG_BYTES_MAX), path, value, str(file)).encode()
    _replace_contents(file, edited)
    if read_bounded(file, CONFIG_BYTES_MAX) != edited:
        raise _not_editable(str(file), path, value)


def toml_text(settings: Mapping[str, Any]) -> str:
    """Write settings as a new TOML document, without any optional library."""
    tables = {key: one for key, one in settings.items() if isinstance(one, dict)}
    lines = [_pair(key, one) for key, one in settings.items() if key not in tables]
    for name, table in tables.items():
        lines += ["", f"[{name}]", *(_pair(key, one) for key, one in table.items())]
    return "\n".join(lines) + "\n"


def _pair(key: str, value: object) -> str:
    return f"{key if re.fullmatch('[A-Za-z0-9_-]+', key) else _value(key)} = {_value(value)}"


def _value(value: object) -> str:
    """Write a setting's value. TOML has JSON's strings, numbers and booleans, but other tables."""
    if isinstance(value, dict):
        return "{{ {} }}".format(", ".join(_pair(key, one) for key, one in value.items() if one is not None))
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(_value, value))}]"
    return json.dumps(value, ensure_ascii=False)


def _replace_contents(file: Path, data: bytes) -> None:
    """Replace a file atomically, keeping any link to it, its mode and its owner. The node may run as another user."""
    target = file.resolve()
    before = target.stat() if exists(target) else None
    replace_file(target, data)
    if before is not None:
        target.chmod(stat.S_IMODE(before.st_mode))
        with suppress(PermissionError):
            os.chown(target, before.st_uid, before.st_gid)


def _not_editable(source: str, path: Sequence[str], value: Any) -> ConfigError:
    return ConfigError(f"{source} cannot be edited automatically; set {'.'.join(path)} to {value!r} in it by hand")
