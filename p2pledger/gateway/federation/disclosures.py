"""Record which records this gateway has handed to a reader at another organisation."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from urllib.parse import urlencode

from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.disclosure.detail_queue import DetailQueue
from p2pledger.gateway.disclosure.trail import Origin, Trail
from p2pledger.gateway.federation.wire import AskRecords
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.primitives.ids import Bytes16
from p2pledger.vault.details_wire import Requestor


@dataclass(frozen=True, slots=True)
class Disclosures:
    """Writes the access details of requests from other gateways, which name the reader only by the ledger id."""

    queue: DetailQueue
    directory: MemberDirectory
    base: str

    async def record(
        self,
        question: AskRecords,
        requester: Requester,
        items: Sequence[ExtractedResource],
        access_ids: Iterable[bytes],
    ) -> None:
        """Durably record one page before it leaves. Raises NOT_RECORDED."""
        reader = requester.reader
        who = Requestor(Bytes16(reader.organisation), Bytes16(reader.did), "", "", "p2pledger gateway", "")
        search = f"{','.join(question.types)}?{urlencode(question.parameters)}".rstrip("?")
        trail = Trail(Origin(self.queue, self.directory.ledger.time.now_s, self.base, who), search, requester.purpose)
        trail.opened(question.pid, items, access_ids)
        await trail.shown("search-type", items, search)
