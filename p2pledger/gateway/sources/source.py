"""Define the interface that every source of records implements."""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from typing import Protocol

from p2pledger.gateway.disclosure.gate import Page
from p2pledger.gateway.disclosure.grants import GrantedRecord
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.search.paging import Parameters, Slice
from p2pledger.gateway.upstream.notices import LINKS_UNKNOWN
from p2pledger.service.http.errors import Fault, RequestError

MERGED_NOT_COVERED = "This patient is merged with another Patient, whose records this token does not cover."
MERGED_UNNAMED = (
    "The records of a merged chart may be missing, because the hospital's identifier table lacks its id, as after a "
    "restore. Ask the patient, and tell your administrator."
)
MERGE_UNKNOWN = "The records of a merged chart may be missing, because the vault service is unavailable."
MERGED_NOT_ENROLLED = "The records of a merged chart may be missing, because the hospital's database is unavailable."
_MERGE_DOUBTS = (MERGED_UNNAMED, MERGE_UNKNOWN, MERGED_NOT_ENROLLED, LINKS_UNKNOWN)
DAMAGED = "has a lost or damaged record of this patient, so this answer may be incomplete. Ask the patient"
"""The warning about a damaged vault, which follows its custodian's name."""


def merge_doubt_among(warnings: Iterable[str]) -> str | None:
    """Return the warning that a failure may have kept a merged chart out of a search, with any source's name."""
    return next((one for one in warnings if one.endswith(_MERGE_DOUBTS)), None)


def damage_among(warnings: Iterable[str]) -> list[str]:
    """Return the warnings that a lost or altered file has kept records out of a search."""
    return [one for one in warnings if one.endswith(f"{DAMAGED}.")]


class RefusalWithWarning(RequestError):
    """A source has no records to show, for a reason that a merged chart must mention."""

    def __init__(self, refusal: Fault, warning: str, losses: Sequence[str] = ()) -> None:
        """`losses` are added to the refusal's text, for a reader whose chart has no other source."""
        super().__init__(replace(refusal, text=" ".join([refusal.text, *losses])) if losses else refusal)
        self.refusal, self.warning = refusal, warning


class RecordSource(Protocol):
    """The upstream server, vaults, another member, or several of these as one chart. All methods raise RequestError.

    Each method lists what the consents allow, and returns the page that the gate has selected from it.
    """

    async def read(self, query: RecordQuery, *path: str) -> Page:
        """Return a resource, or one version of it."""

    async def history(self, query: RecordQuery, *path: str) -> Page:
        """Return all versions of a resource."""

    async def resolve_identifier(self, query: RecordQuery, identifier: str) -> Sequence[str]:
        """Return the ids of the patients with this identifier. The reader must not be told whether there are any."""

    async def search(
        self, query: RecordQuery, resource_types: Sequence[str], patient: str, parameters: Parameters, part: Slice
    ) -> Page:
        """Search one patient's records."""

    async def across_charts(self, query: RecordQuery, resource_type: str, parameters: Parameters, part: Slice) -> Page:
        """Search the records of whichever patients match."""

    async def search_directory(
        self, query: RecordQuery, resource_type: str, parameters: Parameters, part: Slice
    ) -> Page:
        """Search the directory, whose records belong to no patient."""

    async def referenced(
        self,
        query: RecordQuery,
        referrers: Sequence[GrantedRecord],
        resource_type: str,
        ids: Collection[str],
        filters: Parameters = (),
    ) -> Page:
        """Return the matching directory records with these ids, which the reader's records refer to."""
