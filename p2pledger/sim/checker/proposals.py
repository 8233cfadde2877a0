"""Check each block of a Byzantine primary that an honest node has approved, committed or not (I23; P3)."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from p2pledger.sim.checker.blocks import Header, read_batch, read_header
from p2pledger.sim.checker.encoding import leaf, merkle_root, unpack
from p2pledger.sim.checker.epochs import KnownEpochs
from p2pledger.sim.checker.ledgers import Chain
from p2pledger.sim.checker.outcomes import CHECKPOINT_TRANSACTIONS, Outcomes
from p2pledger.sim.checker.validity import require_none

BLOCK_TRANSACTIONS_MAX = 5_000
BLOCK_BYTES_MAX = 2 * 1024 * 1024
BLOCK_STEPS_MAX = 1_000_000
_CALL = b"\x91\x96\x72"
"""How the operations of a contract's call begin: one record with six items and the tag 114. The fifth is its steps."""


class Approval(NamedTuple):
    """A node's verdict that a proposed block is valid."""

    node: int
    header: bytes
    parent: bytes
    batches: Sequence[bytes]
    wall_ms: int
    """The time on that node's clock."""


class Proposals:
    """The rules for a proposed block. Each method raises InvariantBroken."""

    def __init__(self, terms: KnownEpochs, chain: Chain, outcomes: Outcomes) -> None:
        self._terms, self._chain, self._outcomes = terms, chain, outcomes
        self.has_contracts = False
        """Whether the chain runs the health application, whose calls have a price in steps."""
        self._approved: dict[bytes, tuple[int, Header, Header]] = {}
        self._parents: dict[bytes, bytes] = {}
        self._numbers: dict[bytes, set[object]] = {}
        """The origins and sequence numbers of each approved block's batches."""

    def check(self, approval: Approval) -> None:
        """Check everything but the roots, which may not be known yet."""
        header, parent = read_header(approval.header), read_header(approval.parent)
        require_none(approval.node, _named(header), self._header_flaws(header, parent, approval.wall_ms))
        if header.hash not in self._approved:
            self._parents |= {header.hash: header.parent, parent.hash: parent.parent}
            self._numbers[header.hash] = {unpack(one)[:2] for one in approval.batches}
            require_none(approval.node, _named(header), self._content_flaws(header, parent, approval.batches))
            self._approved[header.hash] = approval.node, header, parent

    def check_roots(self) -> None:
        """Compare the approved blocks with the results that the chain has listed since."""
        chain = [header for header in self._chain.headers if header is not None]
        effects = [root for header in chain for root in header.effects_roots]
        for node, header, parent in self._approved.values():
            if header.height <= len(chain) and header.executed_height <= len(effects):
                require_none(node, _named(header), self._root_flaws(header, parent, effects))

    def _header_flaws(self, header: Header, parent: Header, wall_ms: int) -> Iterator[str]:
        if (header.parent, header.height) != (parent.hash, parent.height + 1):
            yield "it does not follow its parent"
        term = self._terms.known(header.epoch)
        named = header.rules, header.validators_hash, header.parameters_hash
        if named != (term.rules, term.validators_hash, term.parameters_hash):
            yield "its protocol version, validators or parameters are not those of the epoch"
        earliest_ms = parent.time_ms + 1
        if not max(earliest_ms, wall_ms - term.drift_ms) <= header.time_ms <= max(earliest_ms, wall_ms + term.drift_ms):
            yield "its time is not after its parent's, or is too far from the node's clock"
        lowest = parent.height if parent.next_charter else max(parent.executed_height, header.height - term.window)
        if not lowest <= header.executed_height <= parent.height:
            yield f"its executed height is {header.executed_height}"
        if header.next_charter and header.batches:
            yield "it ends an epoch and is not empty"

    def _content_flaws(self, header: Header, parent: Header, batches: Sequence[bytes]) -> Iterator[str]:
        ids, bodies = [one.id for batch in batches for one in read_batch(batch)], [*map(unpack, batches)]
        if len(ids) > BLOCK_TRANSACTIONS_MAX or sum(len(one) for body in bodies for one in body[2]) > BLOCK_BYTES_MAX:
            yield "it is too large"
        calls = [one.operations for batch in batches for one in read_batch(batch) if one.operations[:3] == _CALL]
        if self.has_contracts and header.rules > 2 and len(batches) > 1 and _steps(calls) > BLOCK_STEPS_MAX:
            yield "its calls take too many steps"
        numbers, ordered_at = {body[:2] for body in bodies}, self._outcomes.batch_heights
        branch = self._uncommitted_ancestors(header)
        first = header.height - len(branch)
        is_in_branch = any(not numbers.isdisjoint(self._numbers.get(one, ())) for one in branch)
        if len(numbers) < len(bodies) or is_in_branch or any(ordered_at.get(one, first) < first for one in numbers):
            yield "it repeats the sequence number of a batch"
        if merkle_root([*map(leaf, ids)]) != header.transaction_root:
            yield "its transaction root is wrong"
        interval = self._terms.known(header.epoch).checkpoint_interval
        is_settled = not parent.batches or parent.height % interval == 0 or parent.unsettled >= CHECKPOINT_TRANSACTIONS
        if header.unsettled != len(ids) + (0 if is_settled else parent.unsettled):
            yield "it miscounts the transactions since the last checkpoint"

    def _uncommitted_ancestors(self, header: Header) -> list[bytes]:
        """Return the known ancestors that the chain lacks. A node that is behind may be on an abandoned branch."""
        committed = {one.hash for one in self._chain.headers if one is not None}
        branch: list[bytes] = []
        ancestor: bytes | None = header.parent
        while ancestor is not None and ancestor not in committed:
            branch.append(ancestor)
            ancestor = self._parents.get(ancestor)
        return branch

    def _root_flaws(self, header: Header, parent: Header, effects: list[bytes]) -> Iterator[str]:
        low, high = parent.executed_height, header.executed_height
        states = sorted(one for one in self._outcomes.listed_states.items() if low < one[0] <= high)
        if (list(header.effects_roots), list(header.state_roots)) != (effects[low:high], states):
            yield "it lists wrong roots"
        if header.next_charter != self._chain.header(header.height).next_charter:
            yield "it is wrong about the end of the epoch"


def _steps(calls: list[bytes]) -> int:
    return sum(unpack(call)[0][4] for call in calls)


def _named(header: Header) -> str:
    return f"a proposal for block {header.height}"
