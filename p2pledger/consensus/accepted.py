"""The blocks accepted in the current view, and the rules for which block may extend them (P1, P2, P3, P13)."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import TypeAlias

from p2pledger.chain.block import Header
from p2pledger.consensus.messages import Certificate
from p2pledger.consensus.window import Window
from p2pledger.primitives.ids import BlockHash, Height, View

_FIRST = View(0)
Place: TypeAlias = tuple[Height, BlockHash]


@dataclass(slots=True)
class AcceptedBlocks:
    """The proposed blocks accepted in the current view, at most one per height.

    No height below `base` is prepared in this view.
    """

    base: Place
    """The block on which this view builds: the one chosen by the NEW-VIEW or, in view 0, the one before the epoch's
    first.
    """
    view: View = _FIRST
    blocks: dict[Height, Header] = field(default_factory=dict)
    checking: set[BlockHash] = field(default_factory=set)
    """The proposed blocks that the engine has been asked to validate."""

    def reset(self, view: View, base: Place) -> None:
        """Start a new view, discarding what was accepted or being checked in the previous one."""
        self.view, self.base = view, base
        self.blocks = {}
        self.checking.clear()

    def forget_up_to(self, height: Height) -> None:
        """Drop the blocks at or below a height."""
        self.blocks = {at: header for at, header in self.blocks.items() if at > height}

    def head(self, window: Window, certified: Certificate | None) -> Header | None:
        """Return the block to build on: the highest accepted block, or else the committed block.

        Return None if there is nothing to build on yet, for example because the view's tip must be prepared first.
        """
        if self.blocks:
            return self.blocks[max(self.blocks)]
        if self.base[0] > window.committed.height:
            return None  # P13
        return window.committed if self._may_follow(window.committed, certified) else None

    def _may_follow(self, committed: Header, certified: Certificate | None) -> bool:
        """Tell whether a block of this view may extend the committed block (P2).

        It may if that block is the base, or was certified in this view or an earlier one. The genesis needs no
        certificate.
        """
        is_of_its_time = committed.height == 0 if certified is None else certified.view <= self.view
        return is_of_its_time or self.base == (committed.height, committed.hash)

    def parent_of(self, header: Header, window: Window, certified: Certificate | None) -> Header | None:
        """Return the parent that makes a block acceptable in this view, or None if there is none.

        An accepted block loses its parent if a different block is committed below it. From then on, neither that block
        nor its descendants are prepared (P2).
        """
        below = Height(header.height - 1)
        if below < self.base[0]:
            return None  # Nothing is accepted at or below the tip's height (P13).
        parent = self.blocks.get(below)
        if parent is None and window.committed.height == below and self._may_follow(window.committed, certified):
            parent = window.committed
        elif parent is not None and below > self.base[0] and self.parent_of(parent, window, certified) is None:
            parent = None
        return parent if parent is not None and parent.hash == header.parent else None

    def ends_term(self, heights: int, committed: Height, certificate: Certificate) -> bool:
        """Tell whether a commit ends the current primary's term of `heights` blocks (P24).

        A term that ended before this view began, or that ends in a later view, does not count.
        """
        is_of_later_view = certificate.view > self.view
        return not is_of_later_view and certificate.height // heights > max(committed, self.base[0]) // heights

    def up_to(self, height: Height) -> list[Header]:
        """Return the accepted blocks up to a height, lowest first. A vote at that height endorses them all (P19)."""
        return [header for at, header in sorted(self.blocks.items()) if at <= height]

    def take_due_checks(self, window: Window, certified: Certificate | None) -> Iterator[tuple[Header, Header]]:
        """Yield (block, parent) for each block that can be checked now, in order, and mark it as being checked.

        A block is checked only once its parent is vouched for. Otherwise the certificate of a valid child would also
        commit an invalid parent (P3, P7).
        """
        for height, header in sorted(self.blocks.items()):
            if height == self.base[0] or header.hash in self.checking:
                continue
            parent = self.parent_of(header, window, certified)
            if parent is not None and window.is_valid_parent(parent):
                self.checking.add(header.hash)
                yield header, parent

    def check_again(self, window: Window) -> None:
        """Allow validation to be requested again for the blocks that have not passed it yet."""
        self.checking &= window.held
