"""Ask one source of a merged chart, and turn its answer into our ids, or its failure into a warning."""

import math
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from hashlib import sha256

import structlog
import trio

from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.disclosure.break_glass import is_refusal
from p2pledger.gateway.disclosure.query import RecordQuery, RecordReading, Slice, Visible, name_of
from p2pledger.gateway.errors import OURS, TOO_SLOW, fault_of
from p2pledger.gateway.federation.aliases import Aliases
from p2pledger.gateway.search.ranking import Rank
from p2pledger.gateway.sources.provenance import custodian_reference, provenance
from p2pledger.gateway.sources.remote import DOUBTFUL
from p2pledger.http.errors import Fault, RequestError
from p2pledger.primitives.errors import P2PLedgerError

_REFUSED = "The ledger or a vault service refuses this request."
_log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class ChartSearch:
    """A search of one patient's chart, with our ids."""

    query: RecordQuery
    types: Sequence[str]
    patient: str
    parameters: Sequence[tuple[str, str]]


@dataclass(frozen=True, slots=True)
class Answer:
    """What one source has contributed. Without `shown` and `fault`, the filters exclude all of its records."""

    source: "ChartSource"
    shown: Visible | None = None
    ranks: dict[str, Rank] = field(default_factory=dict)
    fault: Fault | None = None

    @property
    def has_failed(self) -> bool:
        """Whether the source gave no decision. A refusal is a decision, and is never mentioned to the reader."""
        return self.fault is not None and not is_refusal(self.fault)

    @property
    def warnings(self) -> list[str]:
        """What the reader must be told about this source."""
        title = self.source.title
        if self.fault is not None:
            return [f"Records of {title} may be missing: {_reason(self.fault)}."] if self.has_failed else []
        remarks = () if self.shown is None else self.shown.remarks
        texts = [issue["details"]["text"] for remark in remarks for issue in remark.resource["issue"]]
        return texts if self.source.aliases is None else [f"{title}: {text}" for text in texts]

    def entries(self) -> dict[str, tuple[ExtractedResource, ExtractedResource]]:
        """Return each record with its Provenance, by the record's name in the merged order."""
        shown = self.shown or Visible((), 0)
        names = map(self.source.merged_name, shown.names)
        return dict(zip(names, zip(shown.items, shown.provenance, strict=True), strict=True))


@dataclass(frozen=True, slots=True)
class ChartSource:
    """Our own records, or those of another member's server or of a vault."""

    title: str
    """The name that readers are given."""
    organisation: bytes
    records: RecordReading
    base: str | None
    """The base URL at which the custodian serves its records, unless they are in a vault."""
    aliases: Aliases | None = None
    """None for our own source, whose ids stay as they are."""
    patience_s: float = math.inf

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

    async def search(self, search: ChartSearch, part: Slice) -> Answer:
        """Search this source, which decides the access itself. Raise RequestError only for a mistaken request."""
        parameters, types = search.parameters, search.types
        if self.aliases is not None:
            # The merged chart has one Patient, which is ours.
            types = [one for one in types if one != "Patient"] or types
            translated = self.aliases.filters(types[0], parameters, search.patient)
            if translated is None:
                return Answer(self)
            parameters = translated
        try:
            with trio.fail_after(self.patience_s):
                shown = await self.records.search(search.query, types, search.patient, parameters, part)
        except trio.TooSlowError:
            return self._failed(TOO_SLOW)
        except (RequestError, P2PLedgerError, ExceptionGroup) as error:
            fault = fault_of(error)
            if fault is OURS:
                raise
            # Only a source's own RequestError says that consent is lacking. A used-up quota, for example, is a failure.
            return self._failed(
                fault if isinstance(error, RequestError) or not is_refusal(fault) else replace(fault, text=_REFUSED)
            )
        return Answer(self, self._ours(search, shown), {} if part.ranking is None else part.ranking.ranks)

    def _failed(self, fault: Fault) -> Answer:
        answer = Answer(self, fault=fault)
        if answer.has_failed:
            _log.warning("source_failed", source=self.title, status=fault.status, issue=fault.issue)
        return answer

    def _ours(self, search: ChartSearch, shown: Visible) -> Visible:
        """Return the results with our ids, and with a name and a Provenance for each."""
        names = shown.names or tuple(map(name_of, shown.items))
        described = shown.provenance or tuple(self._provenance(item, search.query.now_ms) for item in shown.items)
        if self.aliases is None:
            return replace(shown, names=names, provenance=described)
        aliases, patient = self.aliases, search.patient
        return replace(
            shown,
            names=names,
            items=tuple(aliases.record(item, patient) for item in shown.items),
            provenance=tuple(aliases.provenance(one) for one in described),
            referenced=tuple(aliases.record(item, patient) for item in shown.referenced),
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


def _reason(fault: Fault) -> str:
    if fault is DOUBTFUL:
        return "it has a patient with the same identifier, but cannot confirm that this is the same person"
    if fault.status == 400:
        return "it cannot carry out this search"
    return "it refuses the gateway's request" if fault.status < 429 else "it did not answer"
