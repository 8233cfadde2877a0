"""A card in fields of fixed size, for the chain: whoever joins later shows what founders have in the genesis.

A card has its node's whole certificate, and so room for anything. All of it but its signature follows from the node's
key (`network/certificates.py` makes them so), and only that signature is kept (F-29).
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
    """By what the links of a node are known, and whose it is."""

    organisation: Bytes16
    name: PublicName
    certified: Signature


class Newcomer(Record, frozen=True):
    """Who is to have a seat, by its own words."""

    organisation: Bytes16
    name: PublicName
    kind: OrganisationKind
    account: AccountKey
    box: Bytes32
    validator: ValidatorId
    node: NodeId
    certified: Signature
    """The node's, under its own certificate."""
    signature: Signature
    """The account's, under the card."""

    @staticmethod
    def of(signed: SignedCard) -> "Newcomer":
        """What to show of a card; raises InvalidInput where it is not sound."""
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
        """What is kept of its node."""
        return Pass(self.organisation, self.name, self.certified)

    @property
    def seat(self) -> Validator:
        return Validator(self.validator, self.node, self.organisation)

    def check(self) -> None:
        """Raises InvalidInput unless its account and its node have signed, and its keys are usable."""
        check_card(SignedCard(self.card, self.signature))
        if not verify(self.node, _to_be_signed(self.node), self.certified):
            raise InvalidInput(f"certificate of node {self.node.hex()} is not signed by its own key")


def certificate_of(node: NodeId, known: Pass) -> bytes:
    """The DER of the transport certificate that this node has."""
    return _certificate(node, known.certified)


def _certificate(node: NodeId, signature: Signature) -> bytes:
    return _sequence(_to_be_signed(node) + _ED25519 + b"\x03\x41\x00" + signature)


def _to_be_signed(node: NodeId) -> bytes:
    """The DER of what the node says of its key, as X.509 spells it."""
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
    """Of 256 bytes or more, as both are."""
    return b"\x30\x82" + len(content).to_bytes(2, "big") + content
