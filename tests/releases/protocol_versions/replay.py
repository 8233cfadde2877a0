"""The chains that the `record` scripts have taken, executed by this program."""

import lzma
from collections import Counter
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from p2pledger.chain.batch import parse_batch
from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import EpochConfig, EpochStart, NextEpochConfig
from p2pledger.chain.genesis import VerifiedGenesis, parse_genesis
from p2pledger.chain.transaction import Transaction, parse
from p2pledger.execution import validator_set
from p2pledger.execution.contract import Rulebook
from p2pledger.execution.execute import BlockEffects, execute_block
from p2pledger.health.access.contracts import AccessDecided
from p2pledger.health.protocol_versions import four, one, three, two
from p2pledger.health.registry import decode_event
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import Height, Millis
from p2pledger.state import tree
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import NOTHING

RULES: Rulebook = {1: one.RULES, 2: two.RULES, 3: three.RULES, 4: four.RULES}
"""Not `rules.KNOWN`: other tests put rules with shorter periods there."""


class Block(NamedTuple):
    """Its one batch, and the root of what the recording program made of it."""

    height: int
    time_ms: int
    batch: bytes
    """Empty for a block without one."""
    root: bytes
    opening: tuple[bytes, bytes] | None = None
    """Of an epoch's first block: its `NextEpochConfig`, and the last header of the epoch before."""


class Chain(NamedTuple):
    genesis: bytes
    blocks: list[Block]
    state_root: bytes
    """Of the authenticated tree after the last block."""


@cache
def recorded(name: str) -> list[Chain]:
    """All chains under the rules of this name."""
    data = lzma.decompress(Path(__file__).with_name(f"{name}.xz").read_bytes())
    return msgspec.msgpack.decode(data, type=list[Chain])


def replay(chain: Chain, state: Overlay) -> Iterator[tuple[Block, Header, list[Transaction], BlockEffects]]:
    """Each block with its transactions and what it does now, by the rules of its epoch; `state` begins empty."""
    founding = VerifiedGenesis(parse_genesis(chain.genesis))
    header = founding.header
    state.apply(validator_set.genesis_writes(RULES[header.version], founding))
    for block in chain.blocks:
        opening = None
        if block.opening is not None:
            charter = _charter(*block.opening)
            opening = EpochStart(charter, charter.rules != header.version)
            header = replace(header, version=charter.rules, epoch=charter.epoch)
        header = replace(header, height=Height(block.height), time_ms=Millis(block.time_ms))
        batch = parse_batch(block.batch) if block.batch else None
        transactions = [parse(data) for data in batch.transactions] if batch else []
        bodies = [(batch, transactions)] if batch else []
        effects = execute_block(RULES[header.version], founding.chain, header, bodies, state, opening)
        state.apply(effects.writes, effects.memory)
        yield block, header, transactions, effects


def _charter(adopted: bytes, boundary: bytes) -> EpochConfig:
    size = limits.STATE_VALUE_BYTES_MAX
    return decode(NextEpochConfig, adopted, size).after(decode(Header, boundary, size))


def versions_of(chain: Chain) -> set[int]:
    """Return the protocol versions of a chain's epochs."""
    later = (_charter(*block.opening).rules for block in chain.blocks if block.opening)
    return {parse_genesis(chain.genesis).genesis.version, *later}


def state_root(state: Overlay) -> bytes:
    """That of the authenticated tree."""
    return tree.update(lambda key: None, state.freeze())[0]


@cache
def reached(name: str, rules: int) -> Counter[type | Code]:
    """How often blocks of these rules carry out each operation, and give each code; all roots must be as recorded."""
    found: Counter[type | Code] = Counter()
    for number, chain in enumerate(recorded(name)):
        state = Overlay(NOTHING)
        for block, header, transactions, effects in replay(chain, state):
            assert effects.root == block.root, f"height {block.height} of chain {number} in {name}.xz"
            if header.version == rules:
                found.update(_outcomes(transactions, effects, rules))
        assert state_root(state) == chain.state_root, f"the state of chain {number} in {name}.xz"
    return found


def _outcomes(transactions: list[Transaction], effects: BlockEffects, rules: int) -> Iterator[type | Code]:
    sent = {transaction.id: transaction for transaction in transactions}
    for executed in effects.receipts:
        code = Code(min(executed.receipt.code, Code.E_CONTRACT))
        yield code
        if code == Code.OK:
            yield from map(type, sent[executed.receipt.transaction].operations_by(RULES[rules].decode))
        events = map(decode_event, executed.events)
        yield from (Code(event.decision) for event in events if isinstance(event, AccessDecided))
