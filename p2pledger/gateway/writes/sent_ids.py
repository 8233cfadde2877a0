"""Check the `id` in the body of a conditional update.

FHIR refuses an id that is not that of the match. But a create never keeps the sender's id, so a feed that sends its own
could neither repeat nor correct a message. The gateway therefore remembers the id that it has replaced.
"""

from dataclasses import dataclass
from urllib.parse import urlencode

from p2pledger.gateway.hints import Hints, HintTable, Key
from p2pledger.gateway.search.paging import Parameters
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.service.http.errors import Fault, RequestError

OTHER_ID = Fault(400, "invalid", "The record that meets the condition has another id. Leave 'id' out of the body.")
_REPLACED = HintTable("replaced ids", 365 * 24 * 3600, texts_max=100_000, is_constant=True)


@dataclass(frozen=True, slots=True)
class SentId:
    """The id that a conditional write states, if any."""

    hints: Hints
    item: ExtractedResource | None
    condition: Parameters

    def note_replaced(self) -> None:
        """Remember the id of a write that has no match, and so creates a record."""
        if self.item is not None and "id" in self.item.resource:
            self.hints.note(_REPLACED, {self._key(self.item): ("",)})

    async def require_that_of(self, match: str) -> None:
        """Raise OTHER_ID unless the id is `match`, or the one that was sent when the same condition created it."""
        if self.item is None or self.item.resource.get("id", match) == match:
            return
        if not await self.hints.find(_REPLACED, [self._key(self.item)]):
            raise RequestError(OTHER_ID)

    def _key(self, item: ExtractedResource) -> Key:
        numbers = [pair for pair in self.condition if pair[0] == "identifier"]
        return item.resource_type, str(item.resource["id"]), urlencode(numbers or self.condition)
