"""Compute the final state of a closed chain by executing this member's own ledger (docs/protocol.md, L2)."""

from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from dataclasses import dataclass

from p2pledger.chain.batch import parse_batch
from p2pledger.chain.block import Header
from p2pledger.chain.continuation import FormerMember
from p2pledger.chain.epoch_config import EpochConfigs, NextEpochConfig
from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.chain.transaction import parse
from p2pledger.chain.validators import ValidatorSet
from p2pledger.consensus.epoch_change import EpochChangeProof
from p2pledger.consensus.journal import BlockRecord
from p2pledger.consensus.messages import Certificate
from p2pledger.engine.catchup import passages
from p2pledger.engine.epochs import load_epoch_configs
from p2pledger.engine.executor import Executor, StateRows
from p2pledger.engine.lines.export import VerifiedLines
from p2pledger.execution.epoch_configs import adopted
from p2pledger.health.identity import directory
from p2pledger.home.home import Home
from p2pledger.node.application import rules_of
from p2pledger.node.chain_recovery.state_handover import LastBodies, first_flush
from p2pledger.node.home.damage import require_sound_state
from p2pledger.node.home.ledger import stopped_ledger
from p2pledger.node.home.stores import closing_mark
from p2pledger.node.storage.ledger import LmdbLedgerStore
from p2pledger.node.storage.state_store import LmdbStateStore, finish_replacing
from p2pledger.primitives.errors import ConfigError, Divergence, InvalidInput, UnusableStore
from p2pledger.primitives.ids import BlockHash, Height
from p2pledger.state import tree
from p2pledger.state.view import StateView

Blocks = Mapping[BlockHash, LastBodies]


@dataclass(frozen=True, slots=True)
class OldChainResult:
    """The old chain as of its last block."""

    charters: EpochConfigs
    history: tuple[EpochChangeProof, ...]
    """The epoch change proofs of all epochs before the last block's."""
    tip: Header
    following: NextEpochConfig | None
    """The next epoch's configuration, if the last block ends its epoch."""
    members: tuple[FormerMember, ...]
    """The members that would have validated the next block."""
    rows: StateRows
    last_blocks: tuple[LastBodies, ...]
    lines: StateRows = ()
    """The log lines outside the state, as far as this member has them."""
    missing_lines: int = 0

    @property
    def state_root(self) -> bytes:
        return tree.update(lambda key: None, dict(self.rows))[0]


def execute_old(home: Home, claim: Certificate, brought: Blocks | None = None, first: int = 0) -> OldChainResult:
    """Execute the old chain's ledger up to the block that the certificate `claim` is for, and return the result.

    This member must already have closed the old chain. `brought` holds other members' last blocks, in case this
    member's ledger ends earlier. The result's `last_blocks` start at height `first`, or after the last pruned block.

    Raises ConfigError if this member has not closed the chain, InvalidInput if a block is missing or differs from our
    own, and UnusableStore if this node's execution disagrees with its chain.
    """
    with ExitStack() as stack:
        ledger = stack.enter_context(stopped_ledger(home))
        closed = closing_mark(ledger)
        if closed is None:
            raise ConfigError("this home has not closed the old chain; run 'p2pledger chain recover close' first")
        own = closed.certificate
        if (own.epoch, *own.rank) > (claim.epoch, *claim.rank):
            raise InvalidInput(
                f"this member closed the old chain at block {own.height}, which the new chain would leave out"
            )
        finish_replacing(home.state)
        require_sound_state(home)
        state = LmdbStateStore(home.state, home.founding.chain, home.map_size)
        stack.callback(state.close)
        rules = rules_of(home)
        if state.is_new:
            state.flush(first_flush(rules, home))
        charters = load_epoch_configs(home.founding, ledger)
        executor = Executor(charters, rules, ledger, state)
        stack.callback(executor.close)
        open_blocks = _open_blocks(ledger, claim, brought or {})
        try:
            executor.recover(ledger.tip())
            for block in open_blocks:
                _execute(block, executor, charters)
        except Divergence as error:
            raise UnusableStore(f"this node's execution disagrees with its own chain: {error}") from error
        history = tuple(passages(ledger))[: executor.last.epoch]
        return _final_state(executor, charters, history, (*_committed(ledger, first), *open_blocks))


def _execute(block: LastBodies, executor: Executor, charters: EpochConfigs) -> None:
    batches = [parse_batch(data) for data in block.bodies]
    following = executor.next_charter
    executor.apply(block.header, [(batch, [parse(item) for item in batch.transactions]) for batch in batches])
    if block.header.next_validators_hash is not None and following is not None:
        charters.add(following.after(block.header))


def _open_blocks(ledger: LmdbLedgerStore, claim: Certificate, brought: Blocks) -> tuple[LastBodies, ...]:
    """Return the blocks after the last committed one, up to the claimed block. Raises InvalidInput."""
    own = {record.header.hash: record.header for record in ledger.journal() if isinstance(record, BlockRecord)}
    height, wanted, tip = claim.height, claim.block_hash, ledger.tip()
    if height < tip:
        raise InvalidInput(
            f"this member has block {tip} of the old chain, which is later than the claimed block {height}"
        )
    found: list[LastBodies] = []
    while height > tip:
        header = own.get(wanted)
        block = brought.get(wanted) if header is None else _with_bodies(ledger, header)
        if block is None or block.header.height != height:
            raise InvalidInput(
                f"this member lacks block {height} {wanted.hex()}; the member whose closing statement names it has it"
            )
        found.append(block)
        height, wanted = Height(height - 1), block.header.parent
    if wanted != ledger.committed_hash(tip):
        raise InvalidInput(f"the claimed block does not descend from block {tip} of this member's ledger")
    return tuple(reversed(found))


def _committed(ledger: LmdbLedgerStore, first: int) -> Iterator[LastBodies]:
    blocks = []
    for height in range(ledger.tip(), first - 1, -1):
        record = ledger.block(Height(height))
        block = None if record is None else _with_bodies(ledger, record.header)
        if block is None:
            break
        blocks.append(block)
    return reversed(blocks)


def _with_bodies(ledger: LmdbLedgerStore, header: Header) -> LastBodies | None:
    bodies = [ledger.body(key) for key in header.batches]
    kept = tuple(data for data in bodies if data is not None)
    return LastBodies(header, kept) if len(kept) == len(bodies) else None


def _final_state(
    executor: Executor, charters: EpochConfigs, history: tuple[EpochChangeProof, ...], blocks: tuple[LastBodies, ...]
) -> OldChainResult:
    tip, state = executor.last, executor.state
    following = adopted(state) if tip.next_validators_hash is not None else None
    validators, founding = charters.at(Height(tip.height + 1)).validators, charters.founding
    members = _members_by_card(validators, founding) if founding.application else members_of(validators, state)
    found = None if executor.logs is None else VerifiedLines(executor.logs, state, executor.line_source())
    lines = list(found or ())
    missing = 0 if found is None else found.missing
    return OldChainResult(charters, history, tip, following, members, list(state.scan(b"")), blocks, lines, missing)


def _members_by_card(validators: ValidatorSet, founding: VerifiedGenesis) -> tuple[FormerMember, ...]:
    """Name the members of a chain that has no directory. One that joined after the genesis is named by its id."""
    names = {card.organisation: card.name for card in founding.genesis.cards}
    owners = sorted({seat.organisation for seat in validators.members})
    return tuple(FormerMember(owner, names.get(owner, owner.hex())) for owner in owners)


def members_of(validators: ValidatorSet, state: StateView) -> tuple[FormerMember, ...]:
    """Return the organisations that run these validators, with their names from the on-chain directory."""
    found = (
        directory.organisation_of(one, state) for one in sorted({seat.organisation for seat in validators.members})
    )
    return tuple(FormerMember(one.id, one.name) for one in found if one is not None)
