"""The messages with which a patient's browser asks what her consents do. Vaults of 0.3.0 and earlier refuse them.

The replies mirror `wallet.consent_effects`, which explains the rows. They hold only ids and codes, and have no proof.
"""

from typing import Annotated, Literal, TypeAlias

from msgspec import Meta

from p2pledger.health.consent.blocks import ReaderBlock
from p2pledger.health.consent.contracts import ActorOpening, ConsentGrant, ConsentRevoke
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.consent.restrictions import DefaultRestore, NamedReader, PermissionGrant, Restrict
from p2pledger.health.policies.conditions import ConsentGrantIf
from p2pledger.health.vocabulary import BreakGlass, Handle, Role
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import Bytes16

ENTRIES_MAX = 256
"""As many as a patient can have consents."""
VISITS_MAX = 256

_Extent: TypeAlias = Literal["all", "some", "none"]
_Change: TypeAlias = (
    Restrict | PermissionGrant | ConsentGrant | ConsentGrantIf | ReaderBlock | ConsentRevoke | DefaultRestore
)
_People = Annotated[tuple[Bytes16, ...], Meta(max_length=ENTRIES_MAX)]


class DescribeEffects(Record, frozen=True, tag=184):
    """Ask who can see what of the calling patient's records, and why. Reply: EffectsReply."""

    pid: Bytes16
    people: _People = ()
    """The dids of staff whom she has blocked. A block stores only a hash."""


class PreviewEffects(Record, frozen=True, tag=185):
    """Ask what would change if the calling patient signed these operations. Nothing is stored. Reply: PreviewReply."""

    pid: Bytes16
    operations: Annotated[tuple[_Change, ...], Meta(min_length=1, max_length=ENTRIES_MAX)]
    openings: Annotated[tuple[ActorOpening, ...], Meta(max_length=64)] = ()
    """Whom the new permissions name."""
    people: _People = ()
    """As in `DescribeEffects`."""


class NameVisits(Record, frozen=True, tag=186):
    """Ask for the handles with which the calling patient can restrict some visits. Reply: VisitsReply."""

    pid: Bytes16
    encounters: Annotated[tuple[Annotated[str, Meta(min_length=1, max_length=256)], ...], Meta(max_length=VISITS_MAX)]
    """The FHIR ids of Encounters that are not part of another, in the vault or on the hospital's FHIR server."""


class NameEssentials(Record, frozen=True, tag=187):
    """Ask for the handles with which the calling patient can permit allergies and medicines. Reply: EssentialsReply."""

    pid: Bytes16


class NameRecords(Record, frozen=True, tag=473):
    """Ask for the handles with which the calling patient can permit single records. Reply: RecordHandlesReply."""

    pid: Bytes16
    records: Annotated[tuple[Annotated[str, Meta(min_length=1, max_length=256)], ...], Meta(max_length=VISITS_MAX)]
    """Each as `Type/id`, in the vault or on the hospital's FHIR server."""


class AudienceRow(Record, frozen=True):
    """The staff who match all of these fields. An empty field matches everybody."""

    reader: NamedReader | None
    organisation: bytes | None
    roles: tuple[Role, ...]
    named_in: bytes | None
    """The id of a consent whose readers the custodian does not know."""


class SightRow(Record, frozen=True):
    """What some readers see, and why."""

    extents: tuple[_Extent, _Extent]
    """Of the normal and of the sensitive records."""
    otherwise: tuple[_Extent, _Extent]
    """The same, if no condition agrees."""
    through: tuple[bytes | None, ...]
    """The permissions that open something. None stands for the default policy."""
    limited_by: tuple[bytes, ...]
    """The restrictions that close something, or whose conditions must agree."""


class EffectRow(Record, frozen=True):
    """What some readers see for some purposes."""

    audience: AudienceRow
    purposes: tuple[Purpose, ...]
    """Empty: every purpose."""
    sight: SightRow
    before: SightRow | None = None
    """In a row about a change: what they see until then. None if that stays the same."""


class Conversion(Record, frozen=True):
    """A consent from before protocol version 4 that denies something which the chain cannot enforce."""

    consent_id: bytes
    restrictions: tuple[Restrict, ...]
    """What to sign so that it does. Empty if the custodian does not know whom the consent names."""


class EffectsReply(Record, frozen=True, tag=184):
    """Who can see what now. Whoever has no row sees nothing."""

    rows: tuple[EffectRow, ...]
    has_unknown_readers: bool
    sign_again: tuple[Conversion, ...]
    replacing_default: tuple[bytes, ...]
    """The consents that have replaced the default policy for good."""


class PreviewReply(Record, frozen=True, tag=185):
    """What signing some operations would do."""

    changes: tuple[EffectRow, ...]
    has_unknown_readers: bool
    still_open: tuple[EffectRow, ...]
    """What other permissions or the default policy would still open to the readers concerned."""
    obstacles: tuple[bytes, ...]
    """The restrictions that would close some of what the new permissions open."""
    break_glass: BreakGlass | None
    """Who could break the glass afterwards. None if that stays the same."""


class VisitsReply(Record, frozen=True, tag=186):
    """The encounter handles that a restriction must list."""

    visits: tuple[tuple[Handle, ...], ...]
    """For each visit in the request: its own handle first, and then those of its wards."""
    unclear: tuple[Handle, ...]
    """Those of records whose visit is unclear, which a restriction on any visit covers too."""


class EssentialsReply(Record, frozen=True, tag=187):
    """The handles of the classes `allergy` and `medication`, in ascending order."""

    classes: tuple[Handle, ...]


class RecordHandlesReply(Record, frozen=True, tag=473):
    """The handles of each record in the request. There are none if several servers use its id."""

    records: tuple[tuple[Handle, ...], ...]


EffectsRequest: TypeAlias = DescribeEffects | PreviewEffects | NameVisits | NameEssentials | NameRecords
EffectsAnswer: TypeAlias = EffectsReply | PreviewReply | VisitsReply | EssentialsReply | RecordHandlesReply
