"""The reference of log events. Names, levels and fields come from the code, and meanings from `log_events.toml`."""

import ast
import logging
import tomllib
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from docs.generate import source
from docs.generate.markdown import one_line, table
from p2pledger.node.driver import LEVELS

_DAEMONS = (
    "node",
    "engine",
    "network",
    "health",
    "home",
    "client",
    "service",
    "records",
    "sdk/server",
    "custodian",
    "gateway",
    "portal",
    "applications",
    "hospital",
    "cli/services",
)
_METHODS = ("debug", "info", "warning", "error", "critical")


def page() -> list[str]:
    """List every event that a daemon logs. Fail if one has no description, or if a described one is never logged."""
    # The log file itself writes `log_lines_lost`, without going through a logger.
    levels = defaultdict(set, log_lines_lost={"warning"})
    fields = defaultdict(set, log_lines_lost={"lines"})
    for _, call in source.calls(*_DAEMONS):
        for name, level, keys in _events(call):
            levels[name].add(level)
            fields[name].update(keys)
    topics = tomllib.loads(Path(__file__).with_suffix(".toml").read_text(encoding="utf-8"))
    described = {name for events in topics.values() for name in events}
    assert described == set(levels), f"log_events.toml and the code differ in {sorted(described ^ set(levels))}"
    blocks = [
        "# Log events",
        "Daemons write one JSON object on each line of standard error. Its `event` is one of the names below. Logs "
        "never identify a patient: a field that might is replaced before the line is written. One event about one node "
        "is logged at most 60 times a minute; `left_out` on a later line says how many were dropped.",
    ]
    for topic, events in topics.items():
        rows = [
            [f"`{name}`", ", ".join(sorted(levels[name])), _listed(fields[name]), one_line(meaning)]
            for name, meaning in events.items()
        ]
        blocks += [f"## {topic}", table(["Event", "Level", "Main fields", "Meaning"], rows)]
    return blocks


def _events(call: ast.Call) -> Iterator[tuple[str, str, list[str]]]:
    """Yield name, level and fields of what a call logs: directly, or as an effect of the engine or of a key keeper."""
    owner, _, function = ast.unparse(call.func).rpartition(".")
    keys = [keyword.arg for keyword in call.keywords if keyword.arg and keyword.arg != "exc_info"]
    for name in _strings(call.args[0]) if call.args else ():
        if owner in ("log", "_log") and function in _METHODS:
            yield name, function, keys
        elif name == "trouble_seen":  # Its level depends on the problem, so the method is held in a variable.
            yield name, "warning or error", keys
        elif function in ("Note", "LogKeeperEvent"):
            level = logging.getLevelName(LEVELS.get(name, logging.INFO)).lower()
            yield name, level, [key for values in call.args[1:] for key in _keys(values)]


def _strings(node: ast.expr | None) -> list[str]:
    if isinstance(node, ast.IfExp):
        return _strings(node.body) + _strings(node.orelse)
    return [node.value] if isinstance(node, ast.Constant) and isinstance(node.value, str) else []


def _keys(values: ast.expr) -> list[str]:
    """Return the keys of a literal dictionary, or of a literal tuple of pairs."""
    pairs = [pair for pair in getattr(values, "elts", ()) if isinstance(pair, ast.Tuple)]
    keys = values.keys if isinstance(values, ast.Dict) else [pair.elts[0] for pair in pairs]
    return [name for key in keys for name in _strings(key)]


def _listed(names: set[str]) -> str:
    return ", ".join(f"`{name}`" for name in sorted(names))
