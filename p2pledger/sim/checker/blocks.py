"""The invariant checker's own parsers for a genesis, a header, a transaction and a receipt.

They share no code with the node, so that a mistake in the node's parsers cannot hide a violation.
"""

from collections.abc import Callable
from dataclasses import dataclass
from hashlib import sha256
from typing import Any, TypeAlias

from p2pledger.sim.checker.curve import holds_eightfold
from p2pledger.sim.checker.encoding import (
    NOTHING,
    Unreadable,
    array,
    faults,
    holds,
    leaf,
    listed,
    number,
    pack,
    quorum,
    sized,
    tagged_hash,
    unpack,
)


@dataclass(frozen=True, slots=True)
class Seat:
    """A validator: its consensus key, node key and organisation."""

    key: bytes
    node: bytes
    organisation: bytes


LeaderRule: TypeAlias = Callable[[tuple[Seat, ...], int, int], bytes]
"""Gives the key of the primary, from an epoch's validators, the epoch and the view."""


def round_robin(seats: tuple[Seat, ...], epoch: int, view: int) -> bytes:
    """Let the validators take turns, as docs/protocol.md says."""
    return seats[(epoch + view) % len(seats)].key


@dataclass(frozen=True, slots=True)
class Founding:
    """The contents of a signed genesis."""

    chain: bytes
    rules: int
    seats: tuple[Seat, ...]
    """The validators, sorted by key. Certificates refer to them by index."""
    accounts: frozenset[bytes]
    """The account keys of the members and of the validators' nodes (P14)."""
    nodes: frozenset[bytes]
    window: int
    timeout_cap_ms: int
    drift_ms: int
    heartbeat_ms: int
    checkpoint_interval: int
    validators_hash: bytes
    parameters_hash: bytes
    block: bytes
    """The hash of block 0, the genesis block."""
    time_ms: int
    parameters: tuple[Any, ...] = ()
    """All parameters, in the order of their encoding."""
    members: tuple[tuple[bytes, bytes], ...] = ()
    """The account key and the organisation of each founding member."""
    leader_rule: LeaderRule = round_robin

    @property
    def f(self) -> int:
        return faults(len(self.seats))

    @property
    def q(self) -> int:
        return quorum(len(self.seats))

    def primary(self, epoch: int, view: int) -> bytes:
        """Return the key of a view's primary."""
        return self.leader_rule(self.seats, epoch, view)


def read_founding(data: bytes) -> Founding:
    """Parse a signed genesis, and verify every founding member's signature."""
    genesis, signatures = array(unpack(data), 2)
    version, _, created_ms, parameters, cards = array(listed(genesis)[:5], 5)
    cards = [array(card, 8) for card in listed(cards)]
    chain = tagged_hash(b"p2pl/genesis/1", pack(genesis))
    if len(listed(signatures)) != len(cards):
        raise Unreadable(f"the genesis has {len(signatures)} signatures for {len(cards)} members; each must sign once")
    for card, signature in zip(cards, signatures, strict=True):
        if not holds(sized(card[3]), chain, sized(signature, 64)):
            raise Unreadable(f"the genesis is not signed by {card[1]}")
    seats = tuple(sorted((Seat(card[5], card[6], card[0]) for card in cards), key=lambda seat: seat.key))
    window, _, timeout_cap_ms, drift_ms, heartbeat_ms, _, checkpoint_interval, *_ = array(listed(parameters)[:18], 18)
    validators_hash = sha256(pack([[seat.key, seat.node, seat.organisation] for seat in seats])).digest()
    parameters_hash = sha256(pack(parameters)).digest()
    rest = (created_ms, validators_hash, None, parameters_hash, (), NOTHING, 0, 0, (), ())
    block = tagged_hash(b"p2pl/block/1", pack((version, chain, 0, 0, bytes(32), *rest)))
    nodes = frozenset(seat.node for seat in seats)
    accounts = nodes.union(sized(card[3]) for card in cards)
    return Founding(
        chain,
        number(version),
        seats,
        accounts,
        nodes,
        window,
        timeout_cap_ms,
        drift_ms,
        heartbeat_ms,
        checkpoint_interval,
        validators_hash,
        parameters_hash,
        block,
        created_ms,
        parameters,
        tuple((card[3], card[0]) for card in cards),
    )


# Blocks and transactions


@dataclass(frozen=True, slots=True)
class Header:
    """A block header."""

    hash: bytes
    rules: int
    chain: bytes
    epoch: int
    height: int
    parent: bytes
    time_ms: int
    validators_hash: bytes
    next_charter: bytes | None
    """The hash of the next epoch configuration, set only in an epoch's last block."""
    parameters_hash: bytes
    batches: tuple[bytes, ...]
    transaction_root: bytes
    unsettled: int
    executed_height: int
    effects_roots: tuple[bytes, ...]
    state_roots: tuple[tuple[int, bytes], ...]


def header_of(value: Any) -> Header:
    """Build a header from its decoded array of fields."""
    version, chain, epoch, height, parent, time_ms, validators, following, parameters, batches, root, *rest = array(
        value, 15
    )
    unsettled, executed, effects, states = rest
    if type(version) is not int:  # A liar can sign any number, and honest nodes keep that as evidence.
        raise Unreadable(f"unknown header version {version!r:.20}")
    return Header(
        tagged_hash(b"p2pl/block/1", pack(value)),
        version,
        sized(chain),
        number(epoch),
        number(height),
        sized(parent),
        number(time_ms),
        sized(validators),
        None if following is None else sized(following),
        sized(parameters),
        tuple(sized(batch) for batch in listed(batches)),
        sized(root),
        number(unsettled),
        number(executed),
        tuple(sized(effect) for effect in listed(effects)),
        tuple((number(array(state, 2)[0]), sized(state[1])) for state in listed(states)),
    )


def read_header(data: bytes) -> Header:
    """Parse a header from its canonical bytes."""
    return header_of(unpack(data))


@dataclass(frozen=True, slots=True)
class Transaction:
    """A transaction, as stored in a batch."""

    id: bytes
    chain: bytes
    sender: bytes
    nonce: int
    signers: tuple[bytes, ...]
    signatures: tuple[bytes, ...]
    body: bytes
    operations: bytes

    def is_signed(self, rules: int) -> bool:
        """Return whether the sender and all cosigners signed the body, under the protocol version `rules`."""
        return len(self.signers) == len(self.signatures) and all(
            holds(signer, self.body, signature) or (rules > 1 and holds_eightfold(signer, self.body, signature))
            for signer, signature in zip(self.signers, self.signatures, strict=True)
        )


def read_transaction(data: bytes) -> Transaction:
    """Parse a transaction, `[signatures, body, operations]`. The body must contain the hash of the operations."""
    signatures, body, operations = array(unpack(data), 3)
    tag, chain, sender, nonce, _, cosigners, operations_hash = array(unpack(body), 7)
    if tag != "p2pl/tx/1" or sha256(operations).digest() != operations_hash:
        raise Unreadable(f"not a transaction: wrong tag or operations hash (the tag is {tag!r:.20})")
    return Transaction(
        sha256(body).digest(),
        sized(chain),
        sized(sender),
        number(nonce),
        (sender, *(sized(cosigner) for cosigner in listed(cosigners))),
        tuple(sized(signature, 64) for signature in listed(signatures)),
        body,
        operations,
    )


def read_batch(data: bytes) -> list[Transaction]:
    """Parse a transaction batch and return its transactions."""
    origin, sequence, transactions, signature = array(unpack(data), 4)
    sized(origin), number(sequence), sized(signature, 64)
    return [read_transaction(each) for each in listed(transactions)]


@dataclass(frozen=True, slots=True)
class Receipt:
    """The outcome of a transaction."""

    height: int
    index: int
    transaction: bytes
    code: int
    leaf: bytes
    """The receipt's leaf in the Merkle tree of its height's receipts and writes (the effects tree)."""
    events: tuple[bytes, ...]
    """The transaction's events, each still encoded."""


def read_receipt(data: bytes) -> Receipt:
    """Parse an executed transaction, `[receipt, events]`. The receipt must contain the hash of the events."""
    receipt, events = array(unpack(data), 2)
    height, index, transaction, code, events_hash = array(receipt, 5)
    if sha256(pack(events)).digest() != events_hash:
        raise Unreadable(f"the receipt at {height}/{index} has the wrong hash of its events")
    place = number(height), number(index)
    return Receipt(*place, sized(transaction), number(code), leaf(b"r" + pack(receipt)), listed(events))
