"""The checker's own parser for messages, signed statements and journal records.

It is written from docs/reference/formats.md and docs/protocol.md and imports none of the node's code, so any
disagreement reveals a mistake in the node, the checker or the documentation. Malformed input raises Unreadable.
"""

from dataclasses import dataclass, replace
from hashlib import sha256
from typing import Any

from p2pledger.sim.checker.blocks import Header, header_of
from p2pledger.sim.checker.encoding import Unreadable, array, listed, number, pack, sized, unpack
from p2pledger.sim.checker.epochs import KnownEpochs

PRE_PREPARE, PREPARE, COMMIT, VIEW_CHANGE, NEW_VIEW = 1, 2, 3, 4, 5
"""The wire tags of the kinds of statement."""
AGREEMENT, CERTIFIED, STATUS, INQUIRY, INQUIRY_ANSWER, HEADER_REPLY, RANGE_REPLY, RELAY = 1, 2, 3, 4, 5, 10, 12, 14
"""The wire tags of the messages that carry statements, blocks or a node's status."""
SEAL_REQUEST = 20
CLIENT_ADDRESS = 200
LINE_MESSAGES = range(150, 155)
SHARES_HELD = 240
EVIDENCE_OPERATION = 100
"""The tag of the operation with which a validator's node submits evidence of equivocation (P14)."""
OTHER_DUTIES = frozenset((*range(40, 49), 103, 111))
"""The tags of the other operations that nodes send: key generation, release reports, readiness and a chain's start."""
VIEW_RECORD, VOTE_RECORD, LOCK_RECORD, BLOCK_RECORD, HALT_RECORD, EVIDENCE_RECORD, FORK_RECORD = range(1, 8)
"""Kinds of journal records."""

_PURPOSE = {
    PRE_PREPARE: b"p2pl/pre-prepare/1",
    PREPARE: b"p2pl/prepare/1",
    COMMIT: b"p2pl/commit/1",
    VIEW_CHANGE: b"p2pl/view-change/1",
    NEW_VIEW: b"p2pl/new-view/1",
}
_RELAY_PURPOSE = b"p2pl/relay/1"
_CERTIFICATE_KINDS = {"prepare": PREPARE, "commit": COMMIT}
_BLOCK_KINDS = {"pre-prepare": PRE_PREPARE, **_CERTIFICATE_KINDS}


@dataclass(frozen=True, slots=True)
class Statement:
    """A consensus message that a validator signed, or is claimed to have signed."""

    kind: int
    epoch: int
    view: int
    height: int
    """The height, or 0 for a VIEW-CHANGE or NEW-VIEW, of which there is one per view."""
    author: bytes
    signed: bytes
    """The bytes that the signature covers."""
    signature: bytes
    block: tuple[int, int, bytes] | None
    """The (view, height, hash) of the block that this message refers to.

    That is the block of a proposal or vote, the block that a VIEW-CHANGE claims, or the highest claim in a NEW-VIEW.
    """

    @property
    def place(self) -> tuple[int, int, int, int]:
        """The protocol step: (kind, epoch, view, height). An honest validator signs at most one statement per step."""
        return (self.kind, self.epoch, self.view, self.height)


@dataclass(frozen=True, slots=True)
class Certificate:
    """Several validators' signatures on the same vote."""

    kind: int
    view: int
    height: int
    block: bytes
    seats: tuple[int, ...]
    votes: tuple[Statement, ...]


@dataclass(frozen=True, slots=True)
class ParsedWireMessage:
    """The parts of a message that the checker needs."""

    kind: int
    statements: tuple[Statement, ...] = ()
    """All signed statements in the message, including those in certificates and quoted claims."""
    own: Statement | None = None
    """The top-level consensus message in an Agreement message, which the sender either signed or is passing on."""
    headers: tuple[Header, ...] = ()
    standing: tuple[int, int, int] | None = None
    """The (epoch, view, committed height) in a Status message. During a view change, the view is the one being left."""
    serial: int | None = None
    """The serial number of an Inquiry or its answer."""
    origin: bytes | None = None
    """The node that a relayed message comes from."""
    is_readable: bool = True
    """False if the message is malformed."""
    destination: bytes | None = None
    """The only node that reads a relayed message, or None if all do."""
    envelope: tuple[int, bytes, bytes] | None = None
    """The serial number, signed bytes and signature of a relay."""


@dataclass(frozen=True, slots=True)
class Record:
    """The contents of a record in a node's vote journal."""

    kind: int
    statements: tuple[Statement, ...] = ()
    """The NEW-VIEW of a ViewRecord, the unsigned vote of a VoteRecord, or the two messages of an EvidenceRecord."""
    view: tuple[int, int] | None = None
    """The (epoch, view), if this is a ViewRecord."""


def _kind(value: Any) -> int:
    """Return the tag at the start of a tagged record."""
    kind = listed(value)[0] if value else None
    if type(kind) is not int:
        raise Unreadable(f"not a tagged record: {value!r:.80}")
    return kind


class Reader:
    """A parser for the messages and journal records of one chain."""

    def __init__(self, terms: KnownEpochs) -> None:
        self._terms = terms
        chain = terms.newest.chain
        self._prefix = {kind: bytes([len(purpose)]) + purpose + chain for kind, purpose in _PURPOSE.items()}
        self._relay_prefix = bytes([len(_RELAY_PURPOSE)]) + _RELAY_PURPOSE + chain
        self._certificates: dict[Any, Certificate] = {}

    def _statement(
        self, place: tuple[int, int, int, int], content: Any, author: bytes, signature: bytes, block: Any
    ) -> Statement:
        kind, epoch, view, height = place
        signed = self._prefix[kind] + epoch.to_bytes(8, "big") + pack(content)
        return Statement(kind, epoch, view, height, author, signed, signature, block)

    def _said(self, value: Any, signature: bytes, seen: list[Statement], headers: list[Header]) -> Statement:
        """Parse a statement, and add the statements and headers that accompany it to `seen` and `headers`."""
        kind = _kind(value)
        match kind:
            case 1:
                _, epoch, view, header, author = array(value, 5)
                block = header_of(header)
                headers.append(block)
                return self._vote(PRE_PREPARE, epoch, view, block.height, block.hash, author, signature)
            case 2 | 3:
                _, epoch, view, height, block_hash, author = array(value, 6)
                return self._vote(kind, epoch, view, height, block_hash, author, signature)
            case 4:
                _, epoch, view, claim, author, lock, committed = array(value, 7)
                for certificate in (lock, committed):
                    if certificate is not None:
                        seen += self._certificate(certificate).votes
                return self._view_change(epoch, view, claim, author, signature)
            case 5:
                return self._new_view(value, signature, seen, headers)
            case _:
                raise Unreadable(f"unknown kind of statement: {kind}")

    def _vote(
        self, kind: int, epoch: Any, view: Any, height: Any, block: Any, author: Any, signature: bytes
    ) -> Statement:
        place = (kind, number(epoch), number(view), number(height))
        about = (view, height, sized(block))
        return self._statement(place, (view, height, block, author), sized(author), signature, about)

    def _view_change(self, epoch: Any, view: Any, claim: Any, author: Any, signature: bytes) -> Statement:
        if claim is not None:
            at, height, block = array(claim, 3)
            claim = (number(at), number(height), sized(block))
        place = (VIEW_CHANGE, number(epoch), number(view), 0)
        return self._statement(place, (view, claim, author), sized(author), signature, claim)

    def _new_view(self, value: Any, signature: bytes, seen: list[Statement], headers: list[Header]) -> Statement:
        _, epoch, view, claims, certificate, beside, author = array(value, 7)
        quoted = [
            self._view_change(epoch, view, claim, claimant, sized(signed, 64))
            for claimant, claim, signed in (array(each, 3) for each in listed(claims))
        ]
        seen += quoted
        if certificate is not None:
            seen += self._certificate(certificate).votes
        headers += [header_of(header) for header in listed(beside)]
        tip = max((each.block for each in quoted if each.block is not None), default=None)
        place = (NEW_VIEW, number(epoch), number(view), 0)
        content = (view, sha256(pack(claims)).digest(), author)
        return self._statement(place, content, sized(author), signature, tip)

    def _certificate(self, value: Any) -> Certificate:
        known = self._certificates.get(value)
        if known is not None:
            return known
        named, epoch, view, height, block, votes = array(value, 6)
        kind = _CERTIFICATE_KINDS.get(named)
        if kind is None:
            raise Unreadable(f"unknown kind of certificate: {named!r:.20}")
        seats = tuple(number(array(vote, 2)[0]) for vote in listed(votes))
        term = self._terms.of(number(epoch))
        if term is None or any(seat >= len(term.seats) for seat in seats):
            raise Unreadable(f"a certificate has an unknown epoch or signer: epoch {epoch}, signers {seats}")
        read = tuple(
            self._vote(kind, epoch, view, height, block, term.seats[seat].key, sized(vote[1], 64))
            for seat, vote in zip(seats, votes, strict=True)
        )
        certificate = Certificate(kind, view, height, block, seats, read)
        if len(self._certificates) > 1_000:
            self._certificates.clear()
        self._certificates[value] = certificate
        return certificate

    def read_certificate(self, data: bytes) -> Certificate:
        """Parse a certificate from its canonical bytes, without verifying its signatures."""
        return self._certificate(unpack(data))

    def _signed(self, value: Any, seen: list[Statement], headers: list[Header]) -> Statement:
        message, signature = array(value, 2)
        said = self._said(message, sized(signature, 64), seen, headers)
        seen.append(said)
        return said

    def read_message(self, body: bytes) -> ParsedWireMessage:
        """Parse a message. A malformed one gives an empty result whose `is_readable` is False."""
        try:
            return self._message(unpack(body))
        except Unreadable:
            return ParsedWireMessage(0, is_readable=False)

    def _message(self, value: Any) -> ParsedWireMessage:
        kind = _kind(value)
        seen: list[Statement] = []
        headers: list[Header] = []
        match kind:
            case 1:
                own = self._signed(array(value, 2)[1], seen, headers)
                return ParsedWireMessage(kind, tuple(seen), own, tuple(headers))
            case 2:
                return ParsedWireMessage(kind, self._certificate(array(value, 2)[1]).votes)
            case 3:
                _, epoch, view, is_active, committed = array(value, 5)
                left = number(view) - (not is_active and view > 0)  # asking for the next view is not binding (P10b)
                return ParsedWireMessage(kind, standing=(number(epoch), left, number(committed)))
            case 4:
                return ParsedWireMessage(kind, serial=number(array(value, 2)[1]))
            case 5:
                _, serial, held = array(value, 3)
                for each in listed(held):
                    self._signed(each, seen, headers)
                return ParsedWireMessage(kind, tuple(seen), headers=tuple(headers), serial=number(serial))
            case 10:
                return ParsedWireMessage(kind, headers=(header_of(array(value, 2)[1]),))
            case 12:
                _, blocks, tail, certificate = array(value, 4)
                sent = [header_of(array(block, 2)[0]) for block in listed(blocks)]
                votes = self._certificate(certificate).votes
                return ParsedWireMessage(kind, votes, headers=(*sent, *(header_of(each) for each in listed(tail))))
            case 14:
                return self._relayed(array(value, 6))
            case _ if 1 <= kind <= 17 or kind in (SEAL_REQUEST, CLIENT_ADDRESS, SHARES_HELD, *LINE_MESSAGES):
                return ParsedWireMessage(kind)
            case _:
                raise Unreadable(f"unknown kind of message: {kind}")

    def _relayed(self, value: tuple[Any, ...]) -> ParsedWireMessage:
        """Parse a relayed message. The relaying node is responsible only for the envelope."""
        _, origin, destination, serial, body, signature = value
        if type(body) is not bytes:
            raise Unreadable(f"the content of a relay is not a string of bytes: {body!r:.80}")
        signed = self._relay_prefix + pack((origin, destination, serial, body))
        return replace(
            self._relayed_content(body),
            origin=sized(origin),
            destination=None if destination is None else sized(destination),
            envelope=(number(serial), signed, sized(signature, 64)),
        )

    def _relayed_content(self, body: bytes) -> ParsedWireMessage:
        try:
            inner = self._message(unpack(body))
        except Unreadable:
            return ParsedWireMessage(RELAY)
        if inner.origin is not None:  # A node is shown one of its own relays, and reads only the serial number.
            return ParsedWireMessage(RELAY, inner.statements, headers=inner.headers)
        return ParsedWireMessage(inner.kind, inner.statements, inner.own, inner.headers, inner.standing, inner.serial)

    def read_evidence(self, operations: bytes) -> list[tuple[Statement, Statement]]:
        """Return the pairs of conflicting signed messages that a validator's node submits as evidence (P14).

        The node's other operations have nothing to do with consensus, and are skipped.
        """
        pairs = []
        for operation in listed(unpack(operations)):
            if _kind(operation) in OTHER_DUTIES:
                continue
            tag, author, first, first_signature, second, second_signature = array(operation, 6)
            if tag != EVIDENCE_OPERATION:
                raise Unreadable(f"unexpected operation {tag!r:.20} from a validator's node")
            pairs.append((self._bare(first, author, first_signature), self._bare(second, author, second_signature)))
        return pairs

    def _bare(self, value: Any, author: Any, signature: Any) -> Statement:
        """Parse a statement in the compact form that on-chain evidence uses."""
        signature = sized(signature, 64)
        match _kind(value):
            case 1:
                _, named, epoch, view, height, block = array(value, 6)
                if named not in _BLOCK_KINDS:
                    raise Unreadable(f"unknown kind of statement: {named!r:.20}")
                return self._vote(_BLOCK_KINDS[named], epoch, view, height, block, author, signature)
            case 2:
                _, epoch, view, claim = array(value, 4)
                return self._view_change(epoch, view, claim, author, signature)
            case 3:
                _, epoch, view, claims_hash = array(value, 4)
                place = (NEW_VIEW, number(epoch), number(view), 0)
                return self._statement(place, (view, sized(claims_hash), author), sized(author), signature, None)
            case kind:
                raise Unreadable(f"unknown kind of statement in evidence: {kind}")

    def read_record(self, data: bytes) -> Record:
        """Parse a journal record. For block, lock, halt and fork records, which are not checked, read only the kind."""
        if data[1] in (LOCK_RECORD, BLOCK_RECORD, HALT_RECORD, FORK_RECORD):
            return Record(data[1])
        value = unpack(data)
        kind = _kind(value)
        seen: list[Statement] = []
        headers: list[Header] = []
        match kind:
            case 1:
                _, epoch, view, _, _, _, entry = array(value, 7)
                entered_by = () if entry is None else (self._signed(entry, seen, headers),)
                return Record(kind, entered_by, (number(epoch), number(view)))
            case 2:
                return Record(kind, (self._said(array(value, 2)[1], b"", seen, headers),))
            case 6:
                _, first, second = array(value, 3)
                return Record(kind, (self._signed(first, [], headers), self._signed(second, [], headers)))
            case _:
                raise Unreadable(f"unknown kind of journal record: {kind}")
