"""Preview which records a reader would be allowed now, by asking the organisation's own node."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

import trio
from msgspec.structs import replace

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.service.foresight import foresee
from p2pledger.custodian.service.known_restrictions import KnownRestrictions
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health_wire.dry_run_api import FORESEE_MAX
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import Code, InvalidInput
from p2pledger.primitives.ids import AccountKey
from p2pledger.records.chart_index import ChartIndex
from p2pledger.records.request_search import RecordGroup, RequestSearch, RequestTerms, RequestVariant, unsigned_request

_NOT_AFTER_MS = 2**50


@dataclass(frozen=True, slots=True)
class AccessPreview:
    """Previews the chain's decisions for one reader and purpose."""

    ledger: LedgerClient
    reader: AccountKey
    organisation: bytes
    """The reader's organisation."""
    purpose: Purpose
    known: KnownRestrictions | None = None
    first_versions: Mapping[bytes, bytes] = field(default_factory=dict)
    """The handle of each record's first version, if `known` names records."""
    colleague: AccountKey | None = None
    """Who signs the reader's requests too."""
    codes: set[int] = field(default_factory=set)
    """The decision codes that the node has given so far."""

    async def allowed(self, chart: ChartIndex, variants: Sequence[RequestVariant]) -> list[RecordGroup]:
        """Return the groups of a chart's records that the reader would be allowed to read. Raise Unavailable."""
        return await RequestSearch(chart, self.purpose, variants).run_remotely(partial(self._are_allowed, chart))

    async def _are_allowed(self, chart: ChartIndex, groups: Sequence[RecordGroup]) -> list[bool]:
        found: list[bool] = []
        for start in range(0, len(groups), FORESEE_MAX):
            requests = await trio.to_thread.run_sync(self._requests, chart, groups[start : start + FORESEE_MAX])
            verdicts = iter(await self._verdicts(tuple(filter(None, requests))))
            found += [request is not None and next(verdicts) for request in requests]
        return found

    async def _verdicts(self, requests: tuple[AccessRequest, ...]) -> list[bool]:
        decisions = await foresee(self.ledger, self.reader, requests, self.colleague)
        self.codes.update(one.code for one in decisions)
        # A preview of breaking the glass lacks its cosigner, who is added later.
        allowing = {Code.OK, Code.E_COSIGNERS} if self.purpose == "BTG" else {Code.OK}
        pairs = zip(requests, decisions, strict=True)
        return [one.code in allowing and not self._is_restricted(request, one.consent_id) for request, one in pairs]

    def _is_restricted(self, request: AccessRequest, permission: bytes | None) -> bool:
        records = tuple(self.first_versions.get(one, one) for one in request.records)
        return self.known is not None and self.known.forbid(replace(request, records=records), permission)

    def _requests(self, chart: ChartIndex, groups: Sequence[RecordGroup]) -> list[AccessRequest | None]:
        """Build a request for each group, or None for one whose declarations do not fit into a request."""
        terms, found = RequestTerms(self.organisation, self.purpose, _NOT_AFTER_MS), list[AccessRequest | None]()
        for group in groups:
            try:
                request = unsigned_request(terms, chart.at(group.places), group.variant)
                found.append(decode(AccessRequest, encode(request), limits.TRANSACTION_BYTES_MAX))
            except InvalidInput:
                found.append(None)
        return found
