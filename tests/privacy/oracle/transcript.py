"""What was observed while a case ran: every answer, and afterwards the patients' logs."""

import base64
import json
import re
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from itertools import takewhile
from typing import Any

from tests.privacy.oracle.queries import Download, NextPage, Query
from tests.privacy.oracle.records import Chart, Record
from tests.privacy.oracle.state import State
from tests.privacy.oracle.steps import Ask

_ALIAS = re.compile(r"^at-\w+\.")


@dataclass(frozen=True)
class Reply:
    """One HTTP response. Random ids and the time of day are replaced with fixed words."""

    request: str
    status: int
    headers: tuple[tuple[str, str], ...]
    body: str

    @cached_property
    def documents(self) -> list[dict[str, Any]]:
        """The body as JSON, or its lines if it is NDJSON."""
        for parts in ([self.body], self.body.splitlines()):
            with suppress(ValueError):
                return [one for one in map(json.loads, parts) if isinstance(one, dict)]
        return []

    @property
    def resources(self) -> Iterator[dict[str, Any]]:
        for document in self.documents:
            entries = (entry["resource"] for entry in document.get("entry", ()) if "resource" in entry)
            yield from (one for one in (document, *entries) if "resourceType" in one)


@dataclass(frozen=True, slots=True)
class Effect:
    """What the upstream server or the vault has done to one record."""

    name: str
    resource: dict[str, Any] | None
    """None for a deletion."""
    is_blind: bool
    """Whether it has replaced a version that the request's `If-Match` did not name."""
    sent: Mapping[str, Any] = field(default_factory=dict, repr=False)
    """The resource that the gateway's client has sent."""
    chart: str | None = None
    """The chart in which a vault has stored the record of a `Call`."""


@dataclass(frozen=True, eq=False)
class Exchange:
    """One query with all its responses."""

    step: int
    ask: Ask
    start_s: float
    end_s: float
    replies: tuple[Reply, ...]
    state: State
    """At the end, with whatever this exchange has written."""
    started_s: float
    """When the gateways were last started."""
    origin: "Exchange | None" = None
    """The exchange that a later page or download continues."""
    written: Record | None = None
    changed_s: float | None = None
    """When something changed while the request was waiting for the upstream server."""
    is_entry: bool = False
    """Whether this is one of several writes in a transaction."""
    effects: tuple[Effect, ...] = ()
    """Those of a `Message`."""

    @property
    def query(self) -> Query:
        """The query, or the one that it continues."""
        query = self.ask.query
        return query.of if isinstance(query, NextPage | Download) else query

    @property
    def status(self) -> int:
        """The first status that is an error, or else the first."""
        return next((one.status for one in self.replies if one.status >= 400), self.replies[0].status)

    @cached_property
    def text(self) -> str:
        return "\n".join(f"{one.headers}\n{one.body}" for one in self.replies)

    @cached_property
    def resources(self) -> list[dict[str, Any]]:
        return [resource for reply in self.replies for resource in reply.resources]

    @cached_property
    def matched(self) -> list[str]:
        """The `Type/id` of each match on all pages."""
        entries = (one for reply in self.replies for bundle in reply.documents for one in bundle.get("entry", ()))
        found = (one["resource"] for one in entries if one.get("search", {}).get("mode") == "match")
        return [f"{one['resourceType']}/{one['id']}" for one in found]

    @cached_property
    def shown(self) -> list[Record]:
        """The versions of which the responses have the marker, or a resource that was cut down to some elements."""
        present = {
            (one["resourceType"], _ALIAS.sub("", one.get("id", "")), re.sub(r".*-v", "", one["meta"]["versionId"]))
            for one in self.resources
            if "versionId" in one.get("meta", {})
        }
        return [
            one
            for one in self.state.records
            if one.marker in self.text
            # A file's marker begins at a multiple of three bytes, so its first fifteen have one form in base64.
            or (
                one.type in ("Binary", "DocumentReference")
                and base64.b64encode(one.marker[:15].encode()).decode() in self.text
            )
            or (one.type, one.id, str(one.version)) in present
        ]

    @property
    def emergency_summaries(self) -> list[Chart]:
        """The patients whose emergency summary the responses have."""
        return [one for one in self.state.charts if one.marker in self.text]

    @property
    def issues(self) -> list[dict[str, Any]]:
        return [issue for one in self.resources if one["resourceType"] == "OperationOutcome" for issue in one["issue"]]


@dataclass(frozen=True, slots=True)
class Detail:
    """A gateway's statement of which records it showed or wrote."""

    time_s: float
    reader: str | None
    """None for the patient herself."""
    purpose: str
    action: str
    records: tuple[str, ...]
    accesses: frozenset[bytes]
    result: str
    may_name_others: bool


@dataclass(frozen=True, slots=True)
class Line:
    """A decision in a patient's log on the chain. The closes of leases are left out."""

    time_s: float
    reader: str | None
    purpose: str
    is_allowed: bool
    is_sensitive: bool
    access: bytes
    was_shown_in_outage: bool


@dataclass(frozen=True, slots=True)
class Notification:
    time_s: float
    subscriber: str
    body: bytes


@dataclass
class Transcript:
    states: list[tuple[float, State]]
    """Each state with the time at which it began."""
    exchanges: list[Exchange] = field(default_factory=list)
    details: Mapping[str, list[Detail]] = field(default_factory=dict)
    lines: Mapping[str, list[Line]] = field(default_factory=dict)
    """Both by chart."""
    contradicted: set[bytes] = field(default_factory=set)
    """The accesses that wait for the privacy officer's review."""
    notifications: list[Notification] = field(default_factory=list)
    routes: dict[int, set[str]] = field(default_factory=dict)
    """The routes that each step has used, at any gateway."""
    offered_routes: set[str] = field(default_factory=set)
    log: list[str] = field(default_factory=list)
    """The warnings and errors that the product has logged."""

    def states_between(self, first_s: float, last_s: float) -> list[State]:
        """Return the states that held at some time in this span."""
        ends = [*(time_s for time_s, _ in self.states[1:]), float("inf")]
        spans = zip(self.states, ends, strict=True)
        return [state for (start_s, state), end_s in spans if start_s <= last_s and first_s < end_s]

    def began_s(self, exchange: Exchange, outages: Collection[str]) -> float:
        """Return since when one of these parts had always been down at an exchange, or else when that started."""
        earlier = reversed([one for one in self.states if one[0] <= exchange.start_s])
        down = takewhile(lambda one: not one[1].outages.isdisjoint(outages), earlier)
        return min((time_s for time_s, _ in down), default=exchange.start_s)

    def until_recovery(self, exchange: Exchange, after_s: float = 0) -> list[State]:
        """Return the states from an exchange to the first moment without an outage that is at least this much later."""
        meanwhile = self.states_between(exchange.end_s, exchange.end_s + after_s) if after_s else []
        later = self.states_between(exchange.end_s + after_s, float("inf"))
        return [*meanwhile, *takewhile(lambda one: one.outages, later)]

    def before(self, exchange: Exchange) -> list[Exchange]:
        return [one for one in self.exchanges if one.end_s < exchange.start_s]
