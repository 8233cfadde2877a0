"""Client protocol: manage a running node with its own key. See `ledger_api`."""

from typing import Literal

from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64


class Reload(Record, frozen=True, tag=46):
    """Reload the settings file, as SIGHUP does. Only the node's own key may ask. Reply: ReloadReply."""

    id: U64
    log_level: Literal["debug", "info", "warning", "error"] | None = None
    """Overrides the file's log level until the next reload."""


class Compact(Record, frozen=True, tag=49):
    """Restart the node and compact its stores. Only the node's own key may ask. Reply: CompactReply."""

    id: U64
    anyway: bool = False
    """Compact even if the chain stalls in the meantime."""


class CompactReply(Record, frozen=True, tag=68):
    """The node is about to restart, unless `failure` says why it cannot."""

    id: U64
    failure: str = ""


class ReloadReply(Record, frozen=True, tag=65):
    """The settings that were changed by a reload, by dotted name."""

    id: U64
    changed: tuple[str, ...]
    pending: tuple[str, ...]
    """Changed settings that need a restart."""
    failure: str = ""
    """What is wrong with the settings file, if anything. In that case the previous settings stay in effect."""
