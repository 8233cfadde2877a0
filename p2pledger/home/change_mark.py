"""A node's note of the last block that changed its member's deciding rows (docs/reference/outages.md).

A service that starts while the node is down learns from the mark whether it has slept through a change. The mark names
the node's run, so it says nothing in a copy of the home, or after a run of a node that keeps no mark.
"""

from contextlib import suppress

from p2pledger.home.files import replace_file
from p2pledger.home.layout import Layout
from p2pledger.primitives.errors import StoreError


def last_change(layout: Layout) -> int | None:
    """Return a height after which this home's node has executed no change, or None if that is not known."""
    with suppress(OSError):
        height, run = _read(layout)
        if run == _run_of(layout):
            return height
    return None


def note_change(layout: Layout, height: int) -> None:
    """Raise the mark to this height, durably. It never falls, because a node that resyncs starts again from below.

    Raises StoreError, after removing the outdated mark.
    """
    try:
        found = _read(layout)
        if (wanted := (max(height, found[0]), _run_of(layout))) != found:
            replace_file(layout.change_mark, b"%d %d\n" % wanted)
    except (OSError, StoreError) as error:
        with suppress(OSError):
            layout.change_mark.unlink()
        raise StoreError(str(error)) from error


def _read(layout: Layout) -> tuple[int, int | None]:
    try:
        height, run = map(int, layout.change_mark.read_bytes().split())
    except FileNotFoundError, ValueError:
        return 0, None
    return height, run


def _run_of(layout: Layout) -> int:
    """Tell the node's last start from all others. A node of any release writes its ports when it starts."""
    return layout.ports.stat().st_ctime_ns
