"""Resolve a source's references like `Encounter?identifier=…` in a vault, so that searches can follow them.

A reference without exactly one match stays as it was sent, because a result may arrive before its visit. So does that
of any other writer, who could otherwise learn the id of a hidden record.
"""

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

import trio

from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import VAULT_FAULT
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.r4 import VAULT
from p2pledger.gateway.search.matching import LocalSearch
from p2pledger.gateway.search.references import addresses_in
from p2pledger.gateway.writes.conditions import (
    CONDITIONAL_REFERENCE,
    CONDITIONS_MAX,
    TOO_MANY,
    condition_of,
    with_targets,
)
from p2pledger.gateway.writes.stored import WriteRequest, parse_resource
from p2pledger.health.fhir.identity import is_globally_unique
from p2pledger.health.fhir.spans import Resource
from p2pledger.health.fhir.subjects import subjects_of
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.records.wire.custodian_wire import LOST_CANDIDATE
from p2pledger.service.http.errors import RequestError

_HAS_CONDITION = re.compile(rb"[A-Za-z]\?identifier=")
_ONE_IDENTIFIER = re.compile(r"([^|,\\]*\|)?[^|,\\]+")


@dataclass(frozen=True, slots=True)
class _Search:
    """A condition within one patient's chart."""

    patient: str
    kind: str
    numbers: tuple[str, ...]

    @property
    def passes_labels(self) -> bool:
        """Whether a record inherits labels through this reference even if it is not resolved."""
        return any(_ONE_IDENTIFIER.fullmatch(one) for one in self.numbers)

    def compiled(self) -> LocalSearch:
        """Return the search. Raises RequestError for a type that has no identifiers."""
        return LocalSearch.of(self.kind, [("identifier", one) for one in self.numbers])

    def places_in(self, resources: Sequence[Resource]) -> list[int]:
        """Return the positions of the records that match."""
        of_kind = [at for at, one in enumerate(resources) if one.get("resourceType") == self.kind]
        numbered = self.compiled().results(of_kind, resources.__getitem__)
        return [at for at in numbered if self.patient in subjects_of(resources[at]).names]


@dataclass(frozen=True, slots=True)
class VaultReferences:
    """Resolves the references of one request. All methods raise RequestError, Unavailable or PeerFault."""

    directory: MemberDirectory
    query: RecordQuery
    bases: Sequence[str]

    async def resolved(self, sent: Sequence[WriteRequest]) -> list[WriteRequest]:
        """Return the records to be stored, with references to each other or to the vault's in place of conditions."""
        requests = [*sent]
        if not self.query.is_source or not any(
            one.method != "PATCH" and _HAS_CONDITION.search(one.data) for one in sent
        ):
            return requests
        resources = [parse_resource(one.data, one.resource_type).resource for one in sent]
        searches = [dict(self._searches_in(one)) for one in resources]
        distinct = dict.fromkeys(search for one in searches for search in one.values())
        if len(distinct) > CONDITIONS_MAX:
            raise RequestError(TOO_MANY)
        targets = dict[_Search, str | None]()
        for search in distinct:
            beside = [
                at for at in await trio.to_thread.run_sync(search.places_in, resources) if sent[at].identifier is None
            ]
            if len(beside) == 1:
                if not requests[at := beside[0]].full_url.startswith("urn:uuid:"):
                    requests[at] = replace(requests[at], full_url=f"urn:uuid:entry-{at}")
                targets[search] = requests[at].full_url
            elif not beside:
                targets[search] = await self._only_stored(search)
        named = ({address: name for address, x in own.items() if (name := targets.get(x))} for own in searches)
        # A source gets back only what it sent, so the answer does not tell whether a hidden record exists.
        return [
            replace(with_targets(one, names), is_as_sent=one.is_as_sent)
            for one, names in zip(requests, named, strict=True)
        ]

    def _searches_in(self, resource: Resource) -> Iterator[tuple[str, _Search]]:
        """Yield each address that asks for a record of a chart by nothing but its identifier."""
        patients = subjects_of(resource).names
        for address in addresses_in(resource, "reference") if len(patients) == 1 else ():
            relative = next((address.removeprefix(f"{x}/") for x in self.bases if address.startswith(x)), address)
            found = CONDITIONAL_REFERENCE.fullmatch(relative)
            if found is None or found[1] == "Patient" or found[1] not in VAULT.chart_types:
                continue
            with suppress(RequestError):  # A vault cannot evaluate this condition.
                kind, parameters = condition_of(WriteRequest("PUT", found[1], condition=found[2]), self.bases)
                search = _Search(min(patients), kind, tuple(value for _, value in parameters))
                # A ward's visit may share its number with the stay that it is part of, and must not point to itself.
                if all(name == "identifier" for name, _ in parameters) and not search.places_in([resource]):
                    yield address, search

    async def _only_stored(self, search: _Search) -> str | None:
        """Return the `Type/id` of the one match.

        A retracted record may yet be filed again, so it counts only if the reference would otherwise pass no labels.
        """
        custodian = self.directory.custodian
        if not self.query.is_about(search.patient) or (pid := await self.directory.pid(search.patient)) is None:
            return None  # The write is refused later.
        try:
            found = await custodian.find_unretracted(pid, search.kind, search.numbers)
            if not found and not search.passes_labels:
                found = await custodian.find_numbered(pid, search.kind, search.numbers)
        except Unavailable as error:
            if LOST_CANDIDATE in str(error) and search.passes_labels:
                return None  # One lost visit must not stop all of the patient's results.
            raise
        except Rejected as error:
            if error.code is Code.E_FORMAT:  # The vault service is too old to search.
                return None
            raise RequestError(VAULT_FAULT, error.code.name) from error
        if len(found) != 1 or (name := found[0].resource_id) is None:
            return None
        # The id of a record in a merged chart could mean another record in this one.
        return f"{search.kind}/{name}" if found[0].pid == pid or is_globally_unique(name) else None
