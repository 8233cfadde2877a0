"""Ask one source of a merged chart, and turn its answer into our ids, or its failure into a warning."""

import math
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from hashlib import sha256

import structlog
import trio

from p2pledger.gateway.disclosure.break_glass import is_refusal, is_refusal_by_merge
from p2pledger.gateway.disclosure.gate import Page
from p2pledger.gateway.disclosure.grants import GrantedRecord
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.second_signature import CANNOT_COSIGN
from p2pledger.gateway.errors import DAMAGED_RECORD, INTERNAL_ERROR, LOST_PATIENT, TOO_SLOW, fault_of
from p2pledger.gateway.federation.aliases import Aliases
from p2pledger.gateway.federation.exchange import NO_REMOTE_GATEWAY
from p2pledger.gateway.search.paging import WHOLE, Slice
from p2pledger.gateway.search.references import name_of
from p2pledger.gateway.sources.patience import Patience
from p2pledger.gateway.sources.provenance import custodian_reference, provenance
from p2pledger.gateway.sources.remote import DOUBTFUL, RemoteGatewayReader
from p2pledger.gateway.sources.source import RecordSource, RefusalWithWarning
from p2pledger.gateway.sources.table_links import UNCOMPARED, TableLinks
from p2pledger.gateway.time_budgets import waiting_for
from p2pledger.gateway.time_limits import fail_after_limit, time_left_s
from p2pledger.gateway.upstream.notices import CLOSED_BY_MERGE
from p2pledger.health.fhir.search.ranking import Rank
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.primitives.errors import P2PLedgerError
from p2pledger.service.http.errors import Fault, RequestError

_REFUSED = "The ledger or a vault service refuses this request."
_EMERGENCY_SHARE = 0.9
"""A source that hangs, even our own, must leave an emergency the time to serve what the others have sent."""
_log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class ChartSearch:
    """A search of one patient's chart, with our ids."""

    query: RecordQuery
    types: Sequence[str]
    patient: str
    parameters: Sequence[tuple[str, str]]


@dataclass(frozen=True, slots=True)
class SourceAnswer:
    """What one source has contributed. Without `page` and `fault`, the filters exclude all of its records."""

    source: "ChartSource"
    page: Page | None = None
    ranks: dict[str, Rank] = field(default_factory=dict)
    """The rank of each result, by its key in the merged order."""
    fault: Fault | None = None
    refusal_warning: str = ""
    """Why records may be missing, if the refusal does not show that the chart is closed."""

    @property
    def has_failed(self) -> bool:
        """Whether the source gave no decision. A refusal is a decision."""
        return self.fault is not None and not is_refusal(self.fault)

    @property
    def warnings(self) -> list[str]:
        """The warnings that the reader must be given about this source."""
        title = self.source.title
        if self.refusal_warning:
            return [f"Records of {title} may be missing: {self.refusal_warning}."]
        if self.fault is not None and is_refusal_by_merge(self.fault):
            return [CLOSED_BY_MERGE if self.source.aliases is None else f"{title}: {CLOSED_BY_MERGE}"]
        if self.fault is not None:
            return (
                [f"Records of {title} may be missing: {_reason(self.fault, self.source)}."] if self.has_failed else []
            )
        texts = [] if self.page is None else [*self.page.warnings]
        return texts if self.source.aliases is None else [f"{title}: {text}" for text in texts]


@dataclass(frozen=True, slots=True)
class ChartSource:
    """Our own records, or those of another member's server or of a vault."""

    title: str
    """The source's name as it is shown to readers."""
    organisation: bytes
    records: RecordSource
    base: str | None
    """The base URL at which the custodian serves its records, unless they are in a vault."""
    aliases: Aliases | None = None
    """None for our own source, whose ids stay as they are."""
    timeout_s: float = math.inf
    links: TableLinks | None = None
    """For another gateway. A vault's reader checks its own links."""
    _patience: Patience = field(default_factory=Patience)

    def merged_name(self, name: str) -> str:
        """Return the name in the merged order for a name in this source's order. Both begin with the type."""
        kind, _, rest = name.partition("/")
        return f"{kind}/{self._key}/{rest}"

    def own_names(self, merged: Sequence[str]) -> list[str]:
        """Return this source's names among those of a merged order."""
        parts = (name.split("/", 2) for name in merged)
        return [f"{kind}/{rest}" for kind, key, rest in parts if key == self._key]

    @property
    def _key(self) -> str:
        return "" if self.aliases is None else self.aliases.prefix

    async def search(self, search: ChartSearch, part: Slice) -> SourceAnswer:
        """Search this source, which decides the access itself. Raise RequestError only for a mistaken request."""
        parameters, types = search.parameters, search.types
        if self.aliases is not None:
            # The merged chart has one Patient, which is ours.
            types = [one for one in types if one != "Patient"] or types
            translated = await self.aliases.filters(types[0], parameters, search.patient)
            if translated is None:
                return SourceAnswer(self)
            parameters = translated
        # A vault needs its time to turn to a failover replica, and an emergency waits for everything.
        is_emergency = search.query.named_purpose == "BTG"
        gets_full_time = self.base is None or self.aliases is None or is_emergency
        try:
            with (
                fail_after_limit(_EMERGENCY_SHARE * time_left_s() if is_emergency else math.inf),
                waiting_for(self._patience, self.timeout_s)
                if gets_full_time
                else self._patience.waiting(self.timeout_s),
            ):
                is_settled = self.links is None or await self.links.ask_source(search.query, search.patient)
                shown = await self.records.search(search.query, types, search.patient, parameters, part)
            doubts = [] if is_settled else await self._compare_record(search)
        except RefusalWithWarning as error:
            return SourceAnswer(self, fault=error.refusal, refusal_warning=error.warning)
        except trio.TooSlowError:
            return self._failed(TOO_SLOW)
        except (RequestError, P2PLedgerError, ExceptionGroup) as error:
            fault = fault_of(error)
            if fault is INTERNAL_ERROR:
                raise
            # Only a source's own RequestError says that consent is lacking. A used-up quota, for example, is a failure.
            return self._failed(
                fault if isinstance(error, RequestError) or not is_refusal(fault) else replace(fault, text=_REFUSED)
            )
        ranks = {} if part.ranking is None else {self.merged_name(key): part.ranking.ranks[key] for key in shown.order}
        return SourceAnswer(self, self._with_our_ids(search, shown.with_warnings(doubts)), ranks)

    async def _compare_record(self, search: ChartSearch) -> list[str]:
        """Compare the birth date of a source that has not done so itself. Return a warning if that fails."""

        async def read() -> Sequence[ExtractedResource]:
            return (await self.records.search(search.query, ["Patient"], search.patient, [], WHOLE)).items

        assert self.links is not None
        return [] if await self.links.compare_record(search.query, search.patient, read) else [UNCOMPARED]

    async def file(self, query: RecordQuery, alias: str) -> Page:
        """Return one of another source's files, by our id for it. Raises RequestError."""
        assert self.aliases is not None
        page = await self.records.read(query, "Binary", await self.aliases.original(alias) or "")
        records = (replace(one, item=self.aliases.record(one.item, one.patient or "")) for one in page.records)
        return replace(page, records=tuple(records))

    def _failed(self, fault: Fault) -> SourceAnswer:
        answer = SourceAnswer(self, fault=fault)
        if answer.has_failed:
            _log.warning("source_failed", source=self.title, status=fault.status, issue=fault.issue)
        return answer

    def _with_our_ids(self, search: ChartSearch, page: Page) -> Page:
        """Return the results with our ids, their keys in the merged order, and a Provenance for each."""
        records = tuple(self._our_record(search, one) for one in page.records)
        return replace(page, records=records, order=tuple(map(self.merged_name, page.order)))

    def _our_record(self, search: ChartSearch, record: GrantedRecord) -> GrantedRecord:
        aliases, key = self.aliases, self.merged_name(record.key)
        described = record.provenance or self._provenance(record.item, search.query.now_ms)
        if aliases is None:
            return replace(record, key=key, provenance=described)
        return replace(
            record,
            key=key,
            item=aliases.record(record.item, search.patient),
            provenance=aliases.provenance(described),
            referenced=tuple(aliases.record(item, search.patient) for item in record.referenced),
        )

    def _provenance(self, item: ExtractedResource, now_ms: int) -> ExtractedResource:
        address = f"{self.base}/{name_of(item)}"
        identifier, original = (
            sha256(address.encode()).hexdigest()[:32],
            {"system": "urn:ietf:rfc:3986", "value": address},
        )
        return provenance(
            identifier, name_of(item), custodian_reference(self.organisation, self.title), original, now_ms
        )


def _reason(fault: Fault, source: ChartSource) -> str:
    if fault is DOUBTFUL:
        return "it has a patient with the same identifier, but cannot confirm that this is the same person"
    if fault is LOST_PATIENT:
        return "a restore has lost the ids of some patients, so her chart may not be found yet"
    if fault is DAMAGED_RECORD:
        return "one of its stored records is lost or damaged"
    if fault is CANNOT_COSIGN:
        return "its release cannot take a second signature, so ask again without one"
    if fault.status == 400:
        return "it cannot carry out this search"
    is_gateway = isinstance(source.records, RemoteGatewayReader)
    if is_gateway and fault.status >= 429 and fault not in (NO_REMOTE_GATEWAY, TOO_SLOW):
        return "it could not be asked, because a service of this hospital or the ledger did not answer"
    return "it refuses the gateway's request" if fault.status < 429 else "it did not answer"
