"""Check that what an honest node has accepted from a peer is valid (I23; docs/protocol.md, P5 to P13 and P21).

A believed lie forks the chain only if the timing is right too. These checks fail at the moment when it is believed.
"""

from collections.abc import Callable, Iterator
from hashlib import sha256
from itertools import pairwise
from typing import Any

from p2pledger.sim.checker.blocks import Header, read_batch
from p2pledger.sim.checker.encoding import Unreadable, holds, pack, unpack
from p2pledger.sim.checker.epochs import KnownEpochs
from p2pledger.sim.checker.reader import AGREEMENT, NEW_VIEW, PRE_PREPARE, VIEW_CHANGE, Reader, Statement
from p2pledger.sim.checker.signed_messages import KIND_NAMES, named
from p2pledger.sim.checker.violations import InvariantBroken

BATCH_TRANSACTIONS_MAX = 500


class Validity:
    """The rules for single messages. Each method takes the accepting node, and raises InvariantBroken."""

    def __init__(self, terms: KnownEpochs, is_signed: Callable[[Statement], bool]) -> None:
        self._terms, self._is_signed, self._reader = terms, is_signed, Reader(terms)

    def check_message(self, node: int, signed: bytes) -> None:
        """Check a signed consensus message with its attachments."""
        value = unpack(signed)
        heard = self._reader.read_message(pack((AGREEMENT, value)))
        if heard.own is None:
            flaw = "its certificate has an unknown epoch or signer, or another part of it is malformed"
            raise InvariantBroken(f"I23: node {node} accepted a {KIND_NAMES[value[0][0]]} message, although {flaw}")
        claims = [said for said in heard.statements if said.kind == VIEW_CHANGE]
        require_none(node, f"the {named(heard.own)}", self._flaws(heard.own, value[0], claims, heard.headers))

    def check_commit_certificate(self, node: int, certificate: bytes, epoch: int) -> None:
        """Check a certificate that a node has taken as proof that a block of this epoch is final."""
        value = unpack(certificate)
        require_none(node, f"a proof of block {value[3]}", self._commit_flaws(value, epoch))

    def check_batch(self, node: int, batch: bytes, origins: frozenset[bytes]) -> None:
        """Check a transaction batch. `origins` are the keys of all nodes."""
        require_none(node, "a batch", self._batch_flaws(batch, origins))

    def check_relay(self, node: int, relay: bytes) -> None:
        """Check a relayed message that a node has read or passed on."""
        _, *content, signature = unpack(relay)
        if content[0] not in self._terms.nodes or not self._holds(b"p2pl/relay/1", content, signature):
            raise InvariantBroken(f"I23: node {node} accepted a relayed message that no member has signed")

    def _holds(self, purpose: bytes, content: list[Any], signature: bytes) -> bool:
        return holds(content[0], bytes([len(purpose)]) + purpose + self._terms.newest.chain + pack(content), signature)

    def _flaws(
        self, said: Statement, value: Any, claims: list[Statement], headers: tuple[Header, ...]
    ) -> Iterator[str]:
        yield from self._author_flaws(said, "it")
        term = self._terms.known(said.epoch)
        if said.kind in (PRE_PREPARE, NEW_VIEW) and said.author != term.primary(said.epoch, said.view):
            yield "its author is not the primary of that view"
        if said.kind == PRE_PREPARE and not is_proposable(headers[0], term.chain, said.epoch):
            yield "its block belongs to another chain or epoch"
        if any(claim.block is not None and claim.block[0] >= said.view for claim in claims):
            yield "a lock in it is not from an earlier view"
        if said.kind == VIEW_CHANGE:
            yield from self._lock_flaws(said, value[5])
            yield from () if value[6] is None else self._commit_flaws(value[6], said.epoch)
        if said.kind == NEW_VIEW:
            yield from self._claim_flaws(said, claims, term.q)
            yield from self._lock_flaws(said, value[4])
            if headers and (said.block is None or said.block[1:] != (headers[-1].height, headers[-1].hash)):
                yield "its headers do not end at the highest lock"
            if any(child.parent != parent.hash for parent, child in pairwise(headers)):
                yield "its headers do not form a chain"

    def _author_flaws(self, said: Statement, what: str) -> Iterator[str]:
        term = self._terms.of(said.epoch)
        if term is None or all(seat.key != said.author for seat in term.seats):
            yield f"{what} is not from a validator of its epoch"
        if not self._is_signed(said):
            yield f"{what} has a wrong signature"

    def _claim_flaws(self, said: Statement, claims: list[Statement], quorum: int) -> Iterator[str]:
        if len(claims) != quorum or any(left.author >= right.author for left, right in pairwise(claims)):
            yield "its claims are not those of exactly a quorum, in order"
        for claim in claims:
            yield from self._author_flaws(claim, "one of its claims")
            if claim.block and said.block and claim.block[:2] == said.block[:2] and claim.block != said.block:
                yield "it claims two blocks as the highest lock"

    def _lock_flaws(self, said: Statement, certificate: Any) -> Iterator[str]:
        if said.block != (certificate and certificate[2:5]):
            yield "its certificate is not that of the highest lock that it claims"
        if certificate is not None:
            yield from self._certificate_flaws(certificate, said.epoch)

    def _commit_flaws(self, certificate: Any, epoch: int) -> Iterator[str]:
        if certificate[0] != "commit":
            yield "it passes PREPARE votes off as a commit certificate"
        yield from self._certificate_flaws(certificate, epoch)

    def _certificate_flaws(self, value: Any, epoch: int) -> Iterator[str]:
        if value[1] != epoch:
            yield "its certificate is from another epoch"
        certificate = self._reader.read_certificate(pack(value))
        seats = certificate.seats
        if len(seats) != self._terms.known(epoch).q or any(left >= right for left, right in pairwise(seats)):
            yield f"its certificate has the signers {list(seats)}, and not exactly a quorum in order"
        if not all(map(self._is_signed, certificate.votes)):
            yield "its certificate has a forged vote"

    def _batch_flaws(self, batch: bytes, origins: frozenset[bytes]) -> Iterator[str]:
        origin, sequence, items, signature = unpack(batch)
        content, term = [origin, sequence, sha256(pack(items)).digest()], self._terms.newest
        if origin not in origins or not self._holds(b"p2pl/batch/1", content, signature):
            yield "no member has signed it"
        if not 0 < len(items) <= BATCH_TRANSACTIONS_MAX:
            yield f"it has {len(items)} transactions"
        if not all(one.chain == term.chain and one.is_signed(term.rules) for one in set(read_batch(batch))):
            yield "one of its transactions is not signed for this chain"


def is_proposable(header: Header, chain: bytes, epoch: int) -> bool:
    """Tell whether a header may be in a PRE-PREPARE of this chain and epoch at all."""
    return (header.chain, header.epoch) == (chain, epoch) and header.height > 0


def require_none(node: int, what: str, flaws: Iterator[str]) -> None:
    """Raise InvariantBroken for the first flaw. The later checks do not run, so they may rely on the earlier ones."""
    try:
        flaw = next(flaws, None)
    except Unreadable as error:
        flaw = f"it is malformed: {error}"
    if flaw is not None:
        raise InvariantBroken(f"I23: node {node} accepted {what}, although {flaw}")
