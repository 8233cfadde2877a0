"""Define the messages with which a gateway or a staff server reads records from another member's gateway.

1. The reader's gateway asks for records, with the reader's signature: `ReadChart`.
2. Unless a lease covers them, the custodian replies with the access requests that the chain must decide first, and an
   encrypted note: `ChartOffer`. The reader's gateway submits them, and asks again with that note. This can repeat.
3. The custodian replies with the records, encrypted to the reader's key: `SealedPage`.

So no record leaves before the patient's log has the access, and nobody on the way can read it.

Browsers, and gateways of releases 0.3.0 and 0.4.0, send a bare `AskChart`. They get no lease, and their page is
encrypted to the key that the chain has for the access.

If a colleague signs the access too, each request travels inside a `Cosigned`, which that colleague signs.

Release 0.2.0 has only `PATH`, where the same steps use `AskRecords`, `Offer` and `RecordsPage`. It pages by position,
which can lose or repeat a record, so newer gateways ask it for all results at once. Those messages must never change.
"""

from typing import Annotated, TypeAlias, TypeVar

from msgspec import Meta

from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.consent.purposes import Purpose
from p2pledger.moved import names_of
from p2pledger.primitives.codec import Record, Shape, decode, encode
from p2pledger.primitives.crypto import Domain, SigningKey, sha256, signed_bytes, verify
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, Bytes32, ChainId, Millis
from p2pledger.primitives.limits import MERGED_PATIENTS_MAX

PATH, CHART_PATH, FIND_PATH = "/$records-for-house", "/$chart-records", "/$find-patient"
READ_PATH, READ_FILE_PATH = "/$read-chart", "/$read-file"
"""The routes for a `ReadChart`. Release 0.4.0 lacks them, and answers with status 400."""
CANNOT_SEARCH = 422
"""The status with which these two routes therefore refuse a search, where the others use 400."""
OCTETS = "application/octet-stream"
REQUEST_BYTES_MAX = 1024 * 1024
REPLY_BYTES_MAX = 64 * 1024 * 1024
_SIGNATURE_BYTES = 64
TEXT_MAX, PARAMETERS_MAX, IDENTIFIERS_MAX = 1024, 64, 8
THE_PATIENT = "Patient/$this"
"""In a filter, this stands for the patient, whose id at the custodian the reader's gateway does not know."""
_Text = Annotated[str, Meta(max_length=TEXT_MAX)]


class AskRecords(Record, frozen=True, tag=1):
    """Ask for records of one patient, for a reader at another organisation."""

    custodian: Bytes16
    """The organisation that is asked. No other accepts this request."""
    reader: AccountKey
    pid: Bytes16
    purpose: Purpose
    asked_ms: Millis
    types: Annotated[tuple[_Text, ...], Meta(min_length=1, max_length=256)]
    parameters: Annotated[tuple[tuple[_Text, _Text], ...], Meta(max_length=PARAMETERS_MAX)]
    """The filters and `_sort`."""
    start: U64 = 0
    count: U64 | None = None
    """The page size, or None for all results."""
    note: Annotated[bytes, Meta(max_length=REQUEST_BYTES_MAX)] = b""
    """The note that came with the offer. Empty if the chain has not been asked yet."""
    slips: Annotated[tuple[tuple[Bytes16, Annotated[str, Meta(max_length=8192)]], ...], Meta(max_length=64)] = ()
    """For each access that breaks the glass, the statement that discloses its reason to the patient."""


class Offer(Record, frozen=True, tag=2):
    """The access requests to submit to the chain. The custodian chooses their ids, and the reader adds its own keys."""

    requests: Annotated[tuple[AccessRequest, ...], Meta(min_length=1)]
    note: bytes


class SealedPage(Record, frozen=True, tag=3):
    """A `ListedPage`, `ChartPage` or `RecordsPage` that only the reader can decrypt."""

    data: bytes


class RecordsPage(Record, frozen=True):
    """A page of records, exactly as the custodian's upstream server has them."""

    items: tuple[bytes, ...]
    """The records, followed by an OperationOutcome if they may be incomplete.

    A gateway of release 0.2.0 reports such a page to its reader as a failure.
    """
    total: U64
    """The number of results on all pages that the reader may see."""


class AskChart(Record, frozen=True, tag=4):
    """Ask for a page of records in a way that lets later pages neither lose nor repeat one."""

    search: AskRecords
    sort: _Text | None = None
    """For a merged chart: the order in which to rank the results (see `Ranking`)."""
    names: tuple[_Text, ...] | None = None
    """For a later page: the results to send, as the first page listed them."""

    @property
    def reader(self) -> AccountKey:
        return self.search.reader


class ChartOffer(Record, frozen=True, tag=5):
    """The reply to an `AskChart` without a note."""

    offer: Offer
    should_allow: bool
    """Whether the custodian expects the chain to allow anything."""


class ChartPage(Record, frozen=True):
    """The reply to an `AskChart` once the chain has allowed it."""

    page: RecordsPage
    listing: tuple[tuple[str, tuple[str, ...]], ...]
    """On the first page, the name and the rank of every result. Ranks are empty unless `sort` was given."""
    directory: tuple[bytes, ...]
    """If `sort` was given, the medications, practitioners and so on that the page's records refer to."""


class FindPatient(Record, frozen=True, tag=6):
    """Ask for the pid of the patient who has one of these identifiers."""

    custodian: Bytes16
    reader: AccountKey
    purpose: Purpose
    asked_ms: Millis
    identifiers: Annotated[tuple[tuple[_Text, _Text], ...], Meta(max_length=IDENTIFIERS_MAX)]
    """The patient's identifiers, as (system, value)."""
    birth_date: _Text
    """The patient's birth date. Empty if it is unknown."""


class PatientFound(Record, frozen=True, tag=7):
    """The reply to `FindPatient`. It is the same for an unknown patient and for one whose chart is closed."""

    pid: Bytes16 | None
    is_doubtful: bool = False
    """Whether an open chart matched, but its birth date differs or the identifiers also match somebody else."""


class Cosigned(Record, frozen=True, tag=8):
    """A request of a reader whose accesses a colleague signs too. Release 0.3.0 and earlier answer with status 400."""

    colleague: AccountKey
    request: bytes
    """The reader's request, with the reader's signature."""


class Extent(Record, frozen=True):
    """How much of a long search a first page has to list."""

    enough: U64 | None = None
    """If more results of one type than this are visible, the listing may be cut."""
    listed: tuple[bytes, ...] = ()
    """The `name_hash` of each result that was listed before a cut. The listing goes on with those that follow."""
    latest: U64 | None = None
    """For `$lastn`: how many observations of each code are needed."""


class ReadChart(Record, frozen=True, tag=9):
    """Ask for a page of records, under a lease if there can be one. Release 0.4.0 and earlier lack its routes."""

    ask: AskChart
    reply_key: Bytes32
    """The key to encrypt the page to. A lease has the key of the custodian's gateway in the field for that."""
    sender: Bytes16
    """A random id of the process that asks. It signs a lease once, however often that is offered to it."""
    until_ms: Millis
    """When a new lease must end at the latest, or 0 if no lease is to be used."""
    is_narrow: bool = False
    """Whether the reader is limited to some types, so that a lease must not suggest the whole chart."""
    extent: Extent = Extent()

    @property
    def search(self) -> AskRecords:
        return self.ask.search

    @property
    def reader(self) -> AccountKey:
        return self.ask.reader


class ClosedByMerge(ChartOffer, frozen=True, tag=10):
    """The reply to a `ReadChart` for a chart that only a merge has closed. Its offer puts the refusal into her log."""


class ListedPage(Record, frozen=True):
    """The reply to a `ReadChart` once the chain has allowed it."""

    chart: ChartPage
    is_cut: bool = False
    """Whether further results follow those in the listing."""
    duplicates: Annotated[tuple[Bytes16, ...], Meta(max_length=MERGED_PATIENTS_MAX)] = ()
    """The identities that are merged with this one and open to the reader, who asks for each of them separately."""
    has_closed_duplicate: bool = False


RecordsRequest: TypeAlias = ReadChart | AskChart | AskRecords
RecordsReply: TypeAlias = Offer | SealedPage
RECORDS_REPLY: Shape[RecordsReply] = Shape(RecordsReply)
CHART_REPLY: Shape[ChartOffer | SealedPage] = Shape(ChartOffer | ClosedByMerge | SealedPage)


class OfferedPart(Record, frozen=True):
    """An access that was offered, and the records that will be sent under it."""

    request: AccessRequest
    items: tuple[Bytes16, ...]
    """16 zero bytes, and the id of the deciding consent if any. Up to release 0.4.0: the hashes of the records."""


class OfferNote(Record, frozen=True):
    """The custodian's state for an offer.

    It travels encrypted, so that any of the custodian's gateways can continue.
    """

    question: Bytes32
    """The hash of the first request."""
    parts: tuple[OfferedPart, ...]
    total: U64


class ChartNote(Record, frozen=True):
    """The note of a `ChartOffer`."""

    offer: OfferNote
    listed: tuple[bytes, ...]
    """The `name_hash` of each result in the listing."""


Q = TypeVar("Q", ReadChart, AskRecords, AskChart, FindPatient)


def name_hash(pid: bytes, name: str) -> bytes:
    """Return the short hash that stands for a record's `Type/id` in a listing."""
    return sha256(pid + name.encode())[:8]


def listed_name(pid: bytes, name: str) -> str:
    """Return the name under which a listing has the record `Type/id`."""
    return f"{name.partition('/')[0]}/{name_hash(pid, name).hex()}"


def sign_request(request: RecordsRequest | FindPatient | Cosigned, reader: SigningKey, chain: ChainId) -> bytes:
    """Encode a request, with the reader's signature in front."""
    data = encode(request)
    return reader.sign(signed_bytes(Domain.HOUSE_QUESTION, chain, data)) + data


def read_signed(kind: type[Q], data: bytes, chain: ChainId) -> Q:
    """Decode a request. Raises InvalidInput if it is malformed, or not signed by its reader."""
    signature, rest = data[:_SIGNATURE_BYTES], data[_SIGNATURE_BYTES:]
    request = decode(kind, rest, REQUEST_BYTES_MAX)
    if not verify(request.reader, signed_bytes(Domain.HOUSE_QUESTION, chain, rest), signature):
        raise InvalidInput("the request is not signed by its reader")
    return request


def cosign_request(signed: bytes, colleague: SigningKey, chain: ChainId) -> bytes:
    """Add a colleague's signature to the result of `sign_request`."""
    return sign_request(Cosigned(AccountKey(colleague.public), signed), colleague, chain)


def read_cosigned(kind: type[Q], data: bytes, chain: ChainId) -> tuple[Q, AccountKey | None]:
    """Decode a request, and return it with the colleague who has signed it too, if any. Raises InvalidInput."""
    signature, rest = data[:_SIGNATURE_BYTES], data[_SIGNATURE_BYTES:]
    try:
        outer = decode(Cosigned, rest, REQUEST_BYTES_MAX)
    except InvalidInput:
        return read_signed(kind, data, chain), None
    if not verify(outer.colleague, signed_bytes(Domain.HOUSE_QUESTION, chain, rest), signature):
        raise InvalidInput("the request is not signed by the colleague whom it names")
    return read_signed(kind, outer.request, chain), outer.colleague


__getattr__ = names_of(__name__)
