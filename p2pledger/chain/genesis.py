"""The genesis: the consortium's founding members and parameters, signed by every founder.

Each member creates a member card with its public keys; the private keys never leave its machine. The cards are
assembled into a genesis, and each member signs it. The chain id is the hash of the signed content.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import pairwise
from typing import TYPE_CHECKING, Annotated, Any, Literal

from msgspec import Meta
from msgspec.structs import astuple

from p2pledger.chain.block import FINAL_VERSION, PROTOCOL_VERSION, Header
from p2pledger.chain.validators import Validator, ValidatorSet
from p2pledger.moved import names_of
from p2pledger.primitives import limits, merkle
from p2pledger.primitives.codec import Record, by_length, decode, encode
from p2pledger.primitives.crypto import Domain, SigningKey, is_public_key, sha256, tagged_hash, verify
from p2pledger.primitives.errors import InvalidInput, UnknownRules
from p2pledger.primitives.ids import (
    AccountKey,
    BlockHash,
    Bytes16,
    Bytes32,
    ChainId,
    Epoch,
    Height,
    Millis,
    NodeId,
    Signature,
    ValidatorId,
)

PublicName = Annotated[str, Meta(min_length=1, max_length=80)]
"""An organisation's public name. These names are the only free text on the chain."""
OrganisationKind = Literal["hospital", "insurer", "agency", "manufacturer", "pharmacy", "research"]

GENESIS_BYTES_MAX = 256 * 1024
APPLICATION_RULES_FIRST = 2
"""The first protocol version whose genesis can name an application."""


class Parameters(Record, frozen=True):
    """The chain parameters, on which all nodes must agree. Local settings cannot change them. Times are in ms."""

    window: Annotated[int, Meta(ge=1, le=limits.WINDOW_MAX)] = limits.WINDOW_DEFAULT
    """The number of heights above the last committed block on which validators may vote at the same time."""
    timeout_ms: Annotated[int, Meta(ge=50, le=60_000)] = limits.TIMEOUT_MS_DEFAULT
    """The time that a validator waits for progress, while work is pending, before it starts a view change. It grows
    after failed views.
    """
    timeout_cap_ms: Annotated[int, Meta(ge=50, le=600_000)] = limits.TIMEOUT_MS_CAP
    """The limit to which the view change timeout can grow. It must be at least `timeout_ms`."""
    drift_ms: Annotated[int, Meta(ge=100, le=600_000)] = limits.DRIFT_MS_DEFAULT
    """The largest difference between a proposed block's time and its own clock that a validator accepts."""
    heartbeat_ms: Annotated[int, Meta(ge=0, le=86_400_000)] = limits.HEARTBEAT_MS_DEFAULT
    """An idle chain produces one empty block in this interval. 0 turns heartbeats off."""
    term_heights: Annotated[int, Meta(ge=1, le=2**40)] = limits.TERM_HEIGHTS_DEFAULT
    """The number of blocks after which a primary steps down, so that the role passes to the next validator."""
    checkpoint_interval: Annotated[int, Meta(ge=1, le=100_000)] = limits.CHECKPOINT_INTERVAL
    """The largest number of blocks between two checkpoints, at which the state gets a Merkle root and is written to
    disk.
    """
    default_policy: Literal["deny", "basic-normal", "all-normal", "break-glass-only"] = "deny"
    """What readers may see without a consent, as in IHE Privacy Consent on FHIR (PCF). `basic-normal`: clinicians read
    records that are not sensitive, for treatment. `all-normal`: all staff read those, for any purpose. `deny` and
    `break-glass-only`: nothing. The glass can be broken under all four.
    """
    break_glass_review_ms: Annotated[int, Meta(ge=60_000, le=limits.SPAN_MS_MAX)] = limits.BREAK_GLASS_REVIEW_MS_DEFAULT
    """The time within which an emergency access must be reviewed."""
    break_glass_window_ms: Annotated[int, Meta(ge=60_000, le=limits.SPAN_MS_MAX)] = limits.BREAK_GLASS_WINDOW_MS_DEFAULT
    """The period over which emergency accesses are counted. At most one alarm is raised per period."""
    break_glass_alarm_uses: Annotated[int, Meta(ge=1, le=2**40)] = limits.BREAK_GLASS_ALARM_USES_DEFAULT
    """The minimum number of emergency accesses within `break_glass_window_ms` that raises an alarm."""
    break_glass_alarm_permille: Annotated[int, Meta(ge=0, le=1000)] = limits.BREAK_GLASS_ALARM_PERMILLE_DEFAULT
    """The minimum share of an organisation's allowed accesses, in thousandths, that must be emergencies to raise an
    alarm.
    """
    refusals_window_ms: Annotated[int, Meta(ge=1_000, le=limits.SPAN_MS_MAX)] = limits.REFUSALS_WINDOW_MS_DEFAULT
    """The period over which the denied accesses and failed transactions of one person's key are counted."""
    refusals_max: Annotated[int, Meta(ge=1, le=2**40)] = limits.REFUSALS_MAX_DEFAULT
    """The number of denied accesses and failed transactions that one person's key may have within `refusals_window_ms`
    before its transactions are rejected.
    """
    erase_decision_ms: Annotated[int, Meta(ge=60_000, le=limits.SPAN_MS_MAX)] = limits.ERASE_DECISION_MS_DEFAULT
    """The time within which a custodian must decide an erasure request."""
    recovery_delay_min_ms: Annotated[int, Meta(ge=1_000, le=limits.SPAN_MS_MAX)] = limits.RECOVERY_DELAY_MIN_MS_DEFAULT
    """The shortest wallet recovery delay that a patient can choose. Use less than a day only for testing."""
    recovery_long_ms: Annotated[int, Meta(ge=1_000, le=limits.SPAN_MS_MAX)] = limits.RECOVERY_LONG_MS_DEFAULT
    """The minimum delay of a wallet recovery that cannot be vetoed."""
    freeze_max_ms: Annotated[int, Meta(ge=1_000, le=limits.SPAN_MS_MAX)] = limits.FREEZE_MAX_MS_DEFAULT
    """The longest time for which guardians can freeze a patient's key."""

    @property
    def hash(self) -> bytes:
        return sha256(encode(self))

    @property
    def extended(self) -> "ExtendedParameters":
        """These parameters with those of protocol version 3, which have their defaults unless they were set."""
        return self if isinstance(self, ExtendedParameters) else ExtendedParameters(*astuple(self))


class ExtendedParameters(Parameters, frozen=True):
    """The chain parameters with those that protocol version 3 adds. A chain that sets none of them has `Parameters`."""

    notice_ms: Annotated[int, Meta(ge=0, le=limits.SPAN_MS_MAX)] = limits.PROPOSAL_NOTICE_MS
    """The time between the vote for a new validator, new parameters or a new protocol version and the change. If it is
    less than a day, a member may also change its own validator that often. Use less than a day only to rehearse.
    """
    lease_ms: Annotated[int, Meta(ge=0, le=300_000)] = 300_000
    """The longest time for which a gateway may answer a reader under one logged decision. 0 makes every gateway send a
    transaction for each read.
    """
    tree_depth: Annotated[int, Meta(ge=6, le=9)] = 6
    """The depth of the state tree. Each further level keeps proofs small for eight times as many keys. It can only be
    raised ('p2pledger chain tree-depth propose'), and clients of releases 0.1.0 and 0.2.0 can check only depth 6.
    """
    tree_step: Annotated[int, Meta(ge=1, le=8**6)] = 2
    """How many of the state tree's 262,144 buckets each block deepens after `tree_depth` was raised. A step that is too
    large for the size of the state slows every block down. The default suits 100 million keys.
    """


EXTENDED_RULES_FIRST = 3
"""The first protocol version that has `ExtendedParameters`."""
EXTENDED_NAMES = ExtendedParameters.__struct_fields__[len(Parameters.__struct_fields__) :]

if TYPE_CHECKING:
    AnyParameters = Parameters
else:
    AnyParameters = by_length(Parameters, ExtendedParameters)


def check_parameters_exist(parameters: Parameters, rules: int) -> None:
    """Raise InvalidInput if this protocol version lacks some of the parameters."""
    if isinstance(parameters, ExtendedParameters) and rules < EXTENDED_RULES_FIRST:
        raise InvalidInput(
            f"setting {' or '.join(EXTENDED_NAMES)} needs protocol version {EXTENDED_RULES_FIRST}, not {rules}: found "
            f"the chain with --rules {EXTENDED_RULES_FIRST}, or upgrade it with 'p2pledger chain upgrade propose'"
        )


class Card(Record, frozen=True):
    """A member card: the public keys and name that an organisation publishes in order to found or join a chain."""

    organisation: Bytes16
    name: PublicName
    kind: OrganisationKind
    account: AccountKey
    """The key that signs the organisation's transactions and the genesis."""
    box: Bytes32
    """The X25519 key with which others encrypt documents for the organisation."""
    validator: ValidatorId
    node: NodeId
    certificate: bytes
    """The self-signed transport certificate for the `node` key, in DER."""


class SignedCard(Record, frozen=True):
    """A member card with its owner's signature."""

    card: Card
    signature: Signature


class Genesis(Record, frozen=True):
    """The document that founds a chain."""

    version: int
    name: PublicName
    created_ms: Millis
    parameters: AnyParameters
    cards: tuple[Card, ...]
    """The founders' member cards, sorted by organisation."""

    @property
    def chain(self) -> ChainId:
        """The id of the chain that this genesis founds."""
        return ChainId(tagged_hash(Domain.GENESIS, encode(self)))

    @property
    def application_name(self) -> str:
        """The name of the members' own application, or "" if this kind of genesis has none."""
        return getattr(self, "application", "")

    @property
    def base(self) -> tuple[Height, BlockHash]:
        """The height and parent hash of the genesis block."""
        return Height(0), BlockHash(bytes(32))

    def check(self) -> None:
        """Raise InvalidInput if the members or parameters break a rule."""
        _check_members(self)
        check_parameters_exist(self.parameters, self.version)


class ApplicationGenesis(Genesis, frozen=True):
    """The genesis of a chain that runs the members' own application instead of the health application."""

    application: PublicName
    """The application's name and version. Nodes compare it with the code in their settings; they never import it."""

    def check(self) -> None:
        """Raise InvalidInput if the members, the parameters or the application's name break a rule."""
        super().check()
        check_application_name(self.application)
        if self.version < APPLICATION_RULES_FIRST:
            raise InvalidInput(
                f"a chain with its own application needs protocol version {APPLICATION_RULES_FIRST} or later, not "
                f"{self.version}"
            )


def check_application_name(name: str) -> str:
    """Return the name if a genesis can record it as the name of an application. Raise InvalidInput otherwise."""
    if not (isinstance(name, str) and 0 < len(name) <= 80 and name.isprintable() and name == name.strip()):
        raise InvalidInput(
            f"an application's name must have 1 to 80 printable characters and no outer spaces, but is {name!r}"
        )
    return name


class SignedGenesis(Record, frozen=True):
    """The genesis with a signature by each founder's account key, in the order of the member cards."""

    genesis: Genesis
    signatures: tuple[Signature, ...]


class SignedApplicationGenesis(SignedGenesis, frozen=True):
    """A genesis that names an application, with the signature of every founder."""

    genesis: ApplicationGenesis


def sign_card(card: Card, account: SigningKey) -> SignedCard:
    """Sign a member card with the member's account key."""
    assert account.public == card.account
    return SignedCard(card, account.sign(tagged_hash(Domain.CARD, encode(card))))


def check_card(signed: SignedCard) -> Card:
    """Return the member card if its owner signed it and its keys are valid. Raise InvalidInput otherwise."""
    card = signed.card
    keys = (card.account, card.validator, card.node)
    if len(set(keys)) != 3:
        raise InvalidInput(
            f"the member card of {card.name!r} uses one key for two purposes; its account, consensus and node keys "
            "must differ"
        )
    for key in keys:
        if not is_public_key(key):
            raise InvalidInput(f"card of {card.name!r}: {key.hex()} is not an Ed25519 public key")
    if not verify(card.account, tagged_hash(Domain.CARD, encode(card)), signed.signature):
        raise InvalidInput(f"card of {card.name!r} is not signed by its account key {card.account.hex()}")
    return card


def assemble(
    name: str,
    created_ms: Millis,
    parameters: Parameters,
    cards: Sequence[SignedCard],
    rules: int = FINAL_VERSION,
    application: str = "",
) -> Genesis:
    """Build the genesis that these members will sign. Raise InvalidInput if a member card or parameter is invalid.

    `application` is the name of the members' own application. Without it, the chain runs the health application.
    """
    checked = sorted((check_card(card) for card in cards), key=lambda card: card.organisation)
    fields = (rules, name, created_ms, parameters, tuple(checked))
    genesis = ApplicationGenesis(*fields, application) if application else Genesis(*fields)
    genesis.check()
    return genesis


def _check_members(genesis: Genesis) -> None:
    cards = genesis.cards
    if any(a.organisation >= b.organisation for a, b in pairwise(cards)):
        raise InvalidInput("members of a genesis must be distinct and sorted by organisation")
    for what, values in (
        ("name", [card.name for card in cards]),
        ("key", [key for card in cards for key in (card.account, card.validator, card.node)]),
    ):
        if len(set(values)) != len(values):
            raise InvalidInput(f"two members share one {what}")
    if genesis.parameters.timeout_cap_ms < genesis.parameters.timeout_ms:
        raise InvalidInput(
            f"timeout cap {genesis.parameters.timeout_cap_ms} ms is below the timeout "
            f"{genesis.parameters.timeout_ms} ms"
        )
    ValidatorSet.of([_seat(card) for card in cards])


def _seat(card: Card) -> Validator:
    return Validator(card.validator, card.node, card.organisation)


def genesis_signing_bytes(genesis: Genesis) -> bytes:
    """Return the bytes that each member signs: the chain id, which is the tagged hash of the whole genesis."""
    return genesis.chain


def sign_genesis(genesis: Genesis, account: SigningKey) -> Signature:
    """Return one member's signature of the genesis."""
    return account.sign(genesis_signing_bytes(genesis))


def combine(genesis: Genesis, signatures: Mapping[AccountKey, Signature]) -> SignedGenesis:
    """Attach the members' signatures to a genesis. Raise InvalidInput, naming any that are missing or invalid."""
    missing = [card.name for card in genesis.cards if card.account not in signatures]
    if missing:
        raise InvalidInput(f"genesis lacks the signature of {', '.join(missing)}")
    signed = SignedGenesis(genesis, tuple(signatures[card.account] for card in genesis.cards))
    check_genesis(signed)
    return signed


def check_genesis(signed: SignedGenesis) -> None:
    """Raise InvalidInput unless the genesis is valid and every founding member signed exactly this genesis."""
    genesis = signed.genesis
    if not 1 <= genesis.version <= PROTOCOL_VERSION:
        raise InvalidInput(
            f"the genesis has protocol version {genesis.version}, but this release supports only versions 1 to "
            f"{PROTOCOL_VERSION}"
        )
    genesis.check()
    if len(signed.signatures) != len(genesis.cards):
        raise InvalidInput(
            f"the genesis has {len(signed.signatures)} signatures for {len(genesis.cards)} members, but needs exactly "
            "one from each member"
        )
    message = genesis_signing_bytes(genesis)
    for card, signature in zip(genesis.cards, signed.signatures, strict=True):
        if not verify(card.account, message, signature):
            raise InvalidInput(f"genesis is not signed by {card.name!r} ({card.account.hex()})")


def parse_genesis(data: bytes) -> SignedGenesis:
    """Decode and verify a signed genesis. Raise InvalidInput, or UnknownRules if it needs a newer release."""
    signed = decode(_shape(data), data, GENESIS_BYTES_MAX)
    check_genesis(signed)
    return signed


def parse_claimed_genesis(data: bytes) -> SignedGenesis:
    """Decode and verify the genesis in a proof or an archive. Raise InvalidInput, also for an unknown version.

    Nothing vouches for that version number, so it does not show that the members have adopted anything.
    """
    try:
        return parse_genesis(data)
    except UnknownRules as error:
        raise InvalidInput(
            f"it names a protocol version above {PROTOCOL_VERSION}. Either it was changed, or you need a newer release"
        ) from error


def _shape(data: bytes) -> type[SignedGenesis]:
    """Choose the type to decode a genesis as. The protocol version comes first in every version of the format."""
    from p2pledger.chain.continuation import (  # avoids a cycle
        NextGenesis,
        SignedNextApplicationGenesis,
        SignedNextGenesis,
    )

    try:
        (version, *rest), *_ = decode(tuple[tuple[Any, ...], ...], data, GENESIS_BYTES_MAX)
    except InvalidInput, ValueError:
        return SignedGenesis  # Not a genesis of any version; decoding will report why.
    if isinstance(version, int) and version > PROTOCOL_VERSION:
        raise UnknownRules(version, PROTOCOL_VERSION, first=1)
    if len(rest) == len(NextGenesis.__struct_fields__):
        return SignedNextApplicationGenesis
    if len(rest) + 1 != len(NextGenesis.__struct_fields__):
        return SignedGenesis
    return SignedApplicationGenesis if isinstance(rest[-1], str) else SignedNextGenesis


@dataclass(frozen=True)
class VerifiedGenesis:
    """A verified genesis, with the values that every node derives from it."""

    signed: SignedGenesis

    @property
    def genesis(self) -> Genesis:
        return self.signed.genesis

    @cached_property
    def chain(self) -> ChainId:
        return self.genesis.chain

    @property
    def application(self) -> str:
        """The name of the members' own application, or "" if the chain runs the health application."""
        return self.genesis.application_name

    @cached_property
    def names(self) -> Mapping[NodeId, str]:
        """The founding members' names, by node id."""
        return {card.node: card.name for card in self.genesis.cards}

    @property
    def parameters(self) -> Parameters:
        return self.genesis.parameters

    @cached_property
    def validators(self) -> ValidatorSet:
        return ValidatorSet.of([_seat(card) for card in self.genesis.cards])

    @cached_property
    def header(self) -> Header:
        """The genesis block. Nobody votes on it; every node computes it."""
        height, parent = self.genesis.base
        return Header(
            version=self.genesis.version,
            chain=self.chain,
            epoch=Epoch(0),
            height=height,
            parent=parent,
            time_ms=self.genesis.created_ms,
            validators_hash=self.validators.hash,
            next_validators_hash=None,
            parameters_hash=self.parameters.hash,
            batches=(),
            transaction_root=merkle.EMPTY_ROOT,
            unsettled=0,
            executed_height=Height(max(0, height - 1)),
            effects_roots=(),
            state_roots=(),
        )

    @property
    def tolerated_faults(self) -> int:
        """The number of Byzantine validators that the chain tolerates. It is 0 with fewer than four validators."""
        return self.validators.tolerated_faults


__getattr__ = names_of(__name__)
