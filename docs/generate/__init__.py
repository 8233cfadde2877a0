"""Generate docs/reference from the code. `make reference` runs this, and a test fails if a page is stale."""

from collections.abc import Callable
from pathlib import Path

from docs.generate import codes, commands, log_events, messages, metrics, python_api, settings

FOLDER = Path(__file__).parents[1] / "reference"
PAGES: dict[str, Callable[[], list[str]]] = {
    "commands.md": commands.page,
    "node-settings.md": settings.node_page,
    "gateway-settings.md": settings.gateway_page,
    "genesis-parameters.md": settings.genesis_page,
    "metrics.md": metrics.page,
    "log-events.md": log_events.page,
    "codes.md": codes.page,
    "operations.md": messages.operations_page,
    "wire-messages.md": messages.wire_page,
    "python-api.md": python_api.page,
}
"""For each page, the function that returns its Markdown blocks."""


def render(name: str) -> str:
    """Return the text of one page."""
    notice = "<!-- Generated from the code by `make reference`. Change the code or docs/generate, not this file. -->"
    return "\n\n".join(filter(None, [notice, *PAGES[name]()])) + "\n"
