"""The messages that let a gateway open only the records on a page. Release 0.4.0 refuses them with E_FORMAT."""

from typing import Annotated, TypeAlias

from msgspec import Meta

from p2pledger.health.records.commitments import RecordRef
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, Bytes32

FILTERS_MAX, FILTER_TEXT_MAX = 128, 16_384
_Text = Annotated[str, Meta(max_length=FILTER_TEXT_MAX)]
_Refs = Annotated[tuple[RecordRef, ...], Meta(max_length=limits.FHIR_ENTRIES_MAX)]


class RecordFilter(Record, frozen=True):
    """A FHIR search of one resource type."""

    resource_type: _Text
    filters: Annotated[tuple[tuple[_Text, _Text], ...], Meta(max_length=FILTERS_MAX)]
    sort: _Text
    """The value of `_sort`, by which the matches are ranked. Empty if they need no rank."""
    latest: U64
    """If not 0, an observation is left out if so many later ones with the same codes match."""


class FilterRecords(Record, frozen=True, tag=420):
    """Ask which records of an allowed access match a search, as its reader. Reply: MatchesReply."""

    pid: Bytes16
    access_id: Bytes16
    salt: Bytes32
    scope: _Refs
    wanted: _Refs
    """The records of the scope that are searched."""
    search: RecordFilter
    colleague: AccountKey | None
    """Who has signed the access too, as in `ListCosigned`."""


class MatchesReply(Record, frozen=True, tag=420):
    """The wanted records that match, and those about which the custodian says nothing."""

    matches: tuple[tuple[RecordRef, tuple[str, ...]], ...]
    """Each match, with a text for each sort key that compares as its value does."""
    unsearched: tuple[RecordRef, ...]
    """Files, damaged records, and those that would not be listed for the reader now. The reader has to open these."""


class FetchWithKeys(Record, frozen=True, tag=421):
    """Like FetchRecords, but with the records' content keys, for the custodian's own gateways. Reply: KeysReply.

    No validator will report a release, so the access id must have the mark of a gateway (`client/access_marks.py`).
    """

    access_id: Bytes16
    salt: Bytes32
    scope: _Refs
    wanted: Annotated[tuple[RecordRef, ...], Meta(min_length=1, max_length=limits.RELEASE_RECORDS_MAX)]


class KeysReply(Record, frozen=True, tag=421):
    """The records that a RecordsReply would have, each with its content key."""

    records: Annotated[tuple[tuple[bytes, Bytes32], ...], Meta(min_length=1)]


class AskOwnKeys(Record, frozen=True, tag=422):
    """Ask whether the service answers FetchWithKeys. Reply: OwnKeysReply."""


class OwnKeysReply(Record, frozen=True, tag=422):
    """The service's setting `vault.own_keys`."""

    is_on: bool


class AskListProgress(Record, frozen=True, tag=423):
    """Ask why the list of a chart has not come yet, as the reader who waits for it. Reply: ListProgressReply."""

    pid: Bytes16


class ListProgressReply(Record, frozen=True, tag=423):
    """Whether the service is still listing, and has taken no longer than the chart's length explains."""

    needs_time: bool


SearchRequest: TypeAlias = FilterRecords | FetchWithKeys | AskOwnKeys | AskListProgress
SearchReply: TypeAlias = MatchesReply | KeysReply | OwnKeysReply | ListProgressReply
