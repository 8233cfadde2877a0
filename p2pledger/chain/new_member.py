"""The on-chain form of a member card, for organisations that join after the genesis.

A member card contains its node's whole certificate, which could carry arbitrary data onto the chain. But everything in
the certificate except the signature can be derived from the node's key (see `network/certificates.py`), so only that
signature is stored.
"""

from p2pledger.chain.genesis import Card, OrganisationKind, PublicName, SignedCard, check_card
from p2pledger.chain.validators import Validator
from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import sha256, verify
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import AccountKey, Bytes16, Bytes32, NodeId, Signature, ValidatorId

_ED25519 = bytes.fromhex("300506032b6570")
_VERSION_3 = bytes.fromhex("a003020102")
_FROM_2020_TO_2120 = bytes.fromhex("3020") + b"\x17\x0d200101000000Z" + b"\x18\x0f21200101000000Z"
_NO_CA = bytes.fromhex("a310300e300c0603551d130101ff04023000")


class Pass(Record, frozen=True, tag=1):
    """What is stored about a node admitted after the genesis: its owner, and the signature in its certificate."""

    organisation: Bytes16
    name: PublicName
    certified: Signature


class Newcomer(Record, frozen=True):
    """A candidate validator: its signed member card, with the certificate reduced to a signature."""

    organisation: Bytes16
    name: PublicName
    kind: OrganisationKind
    account: AccountKey
    box: Bytes32
    validator: ValidatorId
    node: NodeId
    certified: Signature
    """The node's signature in its own certificate."""
    signature: Signature
    """The account key's signature of the member card."""

    @staticmethod
    def of(signed: SignedCard) -> "Newcomer":
        """Convert a signed member card to its on-chain form. Raise InvalidInput if the card is invalid."""
        card = signed.card
        newcomer = Newcomer(
            card.organisation,
            card.name,
            card.kind,
            card.account,
            card.box,
            card.validator,
            card.node,
            Signature(card.certificate[-64:].ljust(64, b"\0")),
            signed.signature,
        )
        if newcomer.card.certificate != card.certificate:
            raise InvalidInput(f"the certificate on the card of {card.name!r} is not as this program makes them")
        newcomer.check()
        return newcomer

    @property
    def card(self) -> Card:
        """The card as its owner signed it."""
        certificate = _certificate(self.node, self.certified)
        return Card(
            self.organisation, self.name, self.kind, self.account, self.box, self.validator, self.node, certificate
        )

    @property
    def pass_(self) -> Pass:
        """The record that the state keeps about the candidate's node."""
        return Pass(self.organisation, self.name, self.certified)

    @property
    def seat(self) -> Validator:
        return Validator(self.validator, self.node, self.organisation)

    def check(self) -> None:
        """Raise InvalidInput unless the keys are valid and both the account key and the node key have signed."""
        check_card(SignedCard(self.card, self.signature))
        if not verify(self.node, _to_be_signed(self.node), self.certified):
            raise InvalidInput(f"certificate of node {self.node.hex()} is not signed by its own key")


def certificate_of(node: NodeId, known: Pass) -> bytes:
    """Rebuild a node's transport certificate, in DER."""
    return _certificate(node, known.certified)


def _certificate(node: NodeId, signature: Signature) -> bytes:
    return _sequence(_to_be_signed(node) + _ED25519 + b"\x03\x41\x00" + signature)


def _to_be_signed(node: NodeId) -> bytes:
    """Return the signed part of a node's X.509 certificate (TBSCertificate), in DER."""
    number = int.from_bytes(sha256(node)[:8], "big") >> 1 or 1
    serial = number.to_bytes(number.bit_length() // 8 + 1, "big")
    name = bytes.fromhex("304b3149304706035504030c40") + node.hex().encode()
    key = b"\x30\x2a" + _ED25519 + b"\x03\x21\x00" + node
    return _sequence(
        _VERSION_3
        + b"\x02"
        + bytes([len(serial)])
        + serial
        + _ED25519
        + name
        + _FROM_2020_TO_2120
        + name
        + key
        + _NO_CA
    )


def _sequence(content: bytes) -> bytes:
    """Wrap content in a DER SEQUENCE. The content must be at least 256 bytes long, as it is for both callers."""
    return b"\x30\x82" + len(content).to_bytes(2, "big") + content
