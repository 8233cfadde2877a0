"""Interpret the upstream server's warnings, and word the gateway's own. The server's texts are never passed on."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from p2pledger.gateway.search.definitions import values_at
from p2pledger.health.fhir.code_tables import codings

WITHHELD = "The upstream server gives a standing notice that it may withhold some records from the gateway."
BY_CATEGORY = "The upstream server lists some types only by category, so records in other categories may be missing."
IN_DOUBT = (
    "This answer is incomplete: records whose visit or author is unclear are withheld, because a restriction may cover "
    "them. Ask the patient, or break the glass in an emergency."
)
CLOSED_BY_MERGE = (
    "This answer may be incomplete: a merged chart is closed, because the patient has restricted a part of her other "
    "chart. She can reopen it. In an emergency, break the glass."
)
LINKS_UNKNOWN = (
    "Patient records could not be retrieved, so a recent merge or separation of charts may be missing from this answer."
)
ONLY_LATEST = "Earlier versions of stays are shown only to readers who may see all sensitive records."
_INCOMPLETE = frozenset(
    {"incomplete", "suppressed", "forbidden", "too-costly", "timeout", "transient", "throttled", "exception"}
    | {"not-supported"}
)
"""Issue types which say that a result is partial.

Other warnings are not passed on. Some servers warn when a search finds nothing, and the absence of that warning would
reveal a hidden record.
"""
_EPIC_INCOMPLETE = frozenset({"4119", "59204"})
"""The detail codes with which Epic reports that it has withheld data."""


@dataclass(frozen=True, slots=True)
class Notice:
    """An issue with which the server says that records may be missing."""

    codes: tuple[str, ...]
    """Its detail codes, or else its issue type."""
    issue_type: str
    is_error: bool

    def is_among(self, standing: frozenset[str]) -> bool:
        """Return whether this is one of these standing notices. An error within a result never is."""
        return not self.is_error and not standing.isdisjoint(self.codes)


def notices_in(outcome: object) -> Iterator[Notice]:
    """Yield the issues of an OperationOutcome which say that records may be missing."""
    issues: Iterator[Mapping[str, Any]] = (one for one in values_at(outcome, ["issue"]) if isinstance(one, dict))
    for issue in issues:
        kind, is_error = str(issue.get("code")), issue.get("severity") in ("error", "fatal")
        codes = tuple(code for _, code in codings(issue.get("details")))
        if is_error or kind in _INCOMPLETE or not _EPIC_INCOMPLETE.isdisjoint(codes):
            yield Notice(codes or (kind,), kind, is_error)


def incomplete_warning(resource_type: str) -> str:
    """Return the warning for a search that has partly failed."""
    return f"The upstream server reports that its {resource_type} results may be incomplete."


def outage_warning(resource_type: str) -> str:
    """Return the warning for a type that is left out of an answer, because the server has failed to send it."""
    return f"{resource_type} records could not be retrieved, so they and records that depend on them may be missing."


def failures_among(warnings: Iterable[str]) -> list[str]:
    """Return the warnings that report a failure. The others report a lasting trait, which a retry cannot change."""
    return [one for one in warnings if one not in (WITHHELD, BY_CATEGORY, IN_DOUBT, CLOSED_BY_MERGE)]
