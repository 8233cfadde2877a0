"""Have the custodian service enrol the upstream server's patients, and keep it informed of their links.

Only patients whom the upstream server really has are enrolled, so a mistyped id leaves nothing on the chain.
"""

import re
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from typing import Any, TypeVar

import structlog

from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.patients.details import Demographics, is_placeholder
from p2pledger.gateway.errors import NO_UPSTREAM, NOT_FOUND
from p2pledger.gateway.people.changed_links import ChangedLinks
from p2pledger.gateway.people.merge_links import (
    MERGE_LINKS,
    identifier_pairs,
    linked_id,
    linked_identifier,
    merge_links,
    names_of_patient,
)
from p2pledger.gateway.people.unrecorded_changes import UnrecordedChanges
from p2pledger.gateway.r4 import supports_search
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.search.references import comma_lists
from p2pledger.gateway.upstream.bundles import in_bundle
from p2pledger.gateway.upstream.client import FORBIDDEN_UPSTREAM, SEARCH_REFUSED, Upstream
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.primitives.errors import P2PLedgerError
from p2pledger.records.wire.enrolment_wire import (
    IDENTIFIERS_MAX,
    LINKS_MAX,
    DetailedEntry,
    EnrolledPatient,
    PatientEntry,
    ReadEnrolment,
)
from p2pledger.records.wire.judge_wire import ServerPatients
from p2pledger.service.http.errors import RequestError

T = TypeVar("T")
_ID = re.compile(r"(?!\.+$)[A-Za-z0-9.-]{1,64}")
_NOBODY = "p2pledger-nobody"
_LINKING = ("_revinclude", "Patient:link")
_RECORDS_MAX = 2 * LINKS_MAX
RECORD_EVERY_S = 10.0
_log = structlog.get_logger()
Replies = dict[tuple[PatientEntry, ...], ReadEnrolment]
"""The custodian service's replies, by the entries that it was sent."""


def is_fhir_id(text: object) -> bool:
    """Return whether this can be the id of a resource."""
    return isinstance(text, str) and _ID.fullmatch(text) is not None


def entry_of(patient: ExtractedResource, base: str) -> DetailedEntry:
    """Extract what enrolment needs from a Patient resource of the server at `base`."""
    resource, links = patient.resource, merge_links(patient)
    replaces, replaced_by = (
        _first(LINKS_MAX, (target for one in links if one["type"] == kind and (target := linked_id(one, base))))
        for kind in MERGE_LINKS
    )
    listed = [one for one in values_at(resource, ["identifier"]) if isinstance(one, dict)]
    current, old = (
        _first(IDENTIFIERS_MAX, identifier_pairs(one for one in listed if (one.get("use") == "old") == is_old))
        for is_old in (False, True)
    )
    linked = _first(LINKS_MAX, filter(None, (linked_identifier(one) for one in links if not linked_id(one, base))))
    person = Demographics.of(_name(resource), str(resource.get("birthDate") or ""))
    return DetailedEntry(str(resource.get("id")), current, replaces, replaced_by, old, linked, person.name, person.born)


def has_ignored_links(patient: ExtractedResource, base: str) -> bool:
    """Return whether `entry_of` leaves out a merge link: one too many, or one to no Patient of this server."""
    links = merge_links(patient)
    is_crowded = any(sum(one["type"] == kind for one in links) > LINKS_MAX for kind in MERGE_LINKS)
    return is_crowded or any(not (linked_id(one, base) or linked_identifier(one)) for one in links)


def _first(most: int, values: Iterable[T]) -> tuple[T, ...]:
    return tuple(dict.fromkeys(values))[:most]


def _name(resource: Mapping[str, Any]) -> str:
    """Return a Patient's present name as "Family, Given"."""
    names = [one for one in values_at(resource, ["name"]) if isinstance(one, dict)]
    name = min(names, key=lambda one: (one.get("use") != "official", one.get("use") in ("old", "maiden")), default={})
    parts = (" ".join(one for one in values_at(name, [part]) if isinstance(one, str)) for part in ("family", "given"))
    return ", ".join(filter(None, parts)) or str(name.get("text") or "")


def _links_to(entry: DetailedEntry, names: set[tuple[str, str]]) -> bool:
    return not names.isdisjoint(names_of_patient((*entry.replaces, *entry.replaced_by), entry.linked))


def _includes_linking(statement: Mapping[str, Any]) -> bool:
    """Return whether a server says that one search can return a Patient with those that link to it."""
    listed = (one for one in values_at(statement, ["rest", "resource"]) if isinstance(one, dict))
    return any(
        one.get("type") == "Patient" and "Patient:link" in values_at(one, ["searchRevInclude"]) for one in listed
    )


def _escaped(text: str) -> str:
    """Escape the characters that have a meaning in a search value."""
    return re.sub(r"([\\,|$])", r"\\\1", text)


@dataclass(frozen=True, slots=True)
class UpstreamPatients:
    """The patients of one upstream server. Calls may raise RequestError, or the custodian client's errors."""

    upstream: Upstream
    custodian: CustodianClient
    system: str
    """The identifier system of the server's ids."""
    wait_s: float
    """How long a request waits for the chain to confirm an enrolment."""
    changes: ChangedLinks | None = None
    """None in a command, which does not run long enough to watch the server."""
    unrecorded: UnrecordedChanges = field(default_factory=UnrecordedChanges)
    seen: list[DetailedEntry] | None = None
    """If given, each Patient that is read is added, so that a lookup which fails halfway loses no link."""

    async def enrol(self, patient: str) -> EnrolledPatient | None:
        """Enrol a patient and those linked with them, if necessary. Return None if the server has no such patient."""
        return (await self._enrol_linked(patient, self._store)).patient

    async def enrol_for_read(self, patient: str, replies: Replies | None = None) -> EnrolledPatient | None:
        """Like `enrol`, but note a known patient's changes in `unrecorded` if the database cannot store them.

        The custodian service is asked only what is not in `replies`, to which its new replies are added.
        """
        earlier = self.unrecorded.of(patient)
        reply = await self._enrol_linked(patient, partial(self._enrol_cached, {} if replies is None else replies))
        self.unrecorded.note_loss(patient, is_incomplete=reply.patient is not None and reply.is_incomplete)
        if reply.unrecorded is not None:
            self.unrecorded.note(patient, reply.unrecorded)
        elif earlier is not None:
            self.unrecorded.forget(patient, earlier)
        return reply.patient

    async def suspects_new_link(self, ids: Sequence[str], identifiers: Iterable[tuple[str, str]]) -> bool:
        """Return whether anything that a failing server has still sent points beyond a patient's recorded names."""
        assert self.seen is not None
        for patient in ids:
            with suppress(RequestError):  # A read may work while searches fail.
                await self._entries([patient])
        known = names_of_patient(ids, identifiers)
        found = names_of_patient(() if self.changes is None else await self.changes.linking_to(known), ())
        for one in self.seen:
            found |= names_of_patient((one.id, *one.replaces, *one.replaced_by), one.identifiers)
        return not found <= known or any(one.old or one.linked for one in self.seen)

    async def record_changes(self) -> None:
        """Try the unrecorded changes again, with the Patients as they are now. Stop if there are still no writes."""
        for patient in self.unrecorded.snapshot():
            try:
                await self.enrol_for_read(patient)
            except (RequestError, P2PLedgerError) as error:  # One Patient must not hold up the others.
                reason = error.fault.text if isinstance(error, RequestError) else str(error)
                _log.warning("enrolment_waits", reason=reason)
                continue
            if self.unrecorded.of(patient) is not None:
                _log.warning("enrolment_waits", reason="the vault service's database accepts no writes")
                return

    async def _enrol_linked(
        self, patient: str, send: Callable[[Sequence[PatientEntry]], Awaitable[ReadEnrolment]]
    ) -> ReadEnrolment:
        """Send the custodian service a Patient and those linked with it, and return the last reply.

        The Patient resources are read every time, because after a merge on the server a duplicate's records may already
        lie in the survivor's chart, and the duplicate's objections must then apply to them.
        """
        entries = await self._with_linking(patient)
        read, searched, found = {patient, *(one.id for one in entries)}, set[tuple[str, str]](), ReadEnrolment(None)
        followed = {patient}
        while True:
            for entry in entries:  # A third record may link to a duplicate, which then shows no trace of it.
                if entry.id not in followed and len(read) < _RECORDS_MAX:
                    followed.add(entry.id)
                    entries += [one for one in await self._with_linking(entry.id) if one.id not in read]
                    read |= {one.id for one in entries}
            named = {*found.unnamed, *(one for entry in entries for one in entry.linked)} - searched
            entries += [one for one in await self.with_identifiers(named) if one.id not in read][:LINKS_MAX]
            read, searched = read | {one.id for one in entries}, searched | named
            if len(read) < _RECORDS_MAX and any(one.id not in followed for one in entries):
                continue
            wanted = {one for entry in entries for one in (*entry.replaces, *entry.replaced_by)}
            if wanted <= read or len(read) >= _RECORDS_MAX:
                found = await send(entries)
                wanted = set(found.patient.merged if found.patient else ())  # Their links may have been removed.
            if (wanted <= read and searched.issuperset(found.unnamed)) or len(read) >= _RECORDS_MAX:
                return found
            entries += await self._entries(sorted(wanted - read))
            read |= wanted

    async def linked(self, identities: Iterable[Sequence[tuple[str, str]]]) -> ServerPatients:
        """Read the Patients with each identity's identifiers, and all that are linked with them. Record nothing."""
        wanted, found = list[str](), dict[str, DetailedEntry]()
        for identifiers in identities:
            ids = [value for system, value in identifiers if system.removesuffix("/") == self.system.removesuffix("/")]
            wanted += ids or [one.id for one in await self.with_identifiers(identifiers)][:LINKS_MAX]
        for patient in islice(wanted, _RECORDS_MAX):
            if entries := await self._with_linking(patient):
                own = found[patient] = entries[0]
                entries += (await self.with_identifiers(own.linked))[:LINKS_MAX]
                wanted += sorted({*own.replaces, *own.replaced_by, *(one.id for one in entries)} - {*wanted})
        return ServerPatients(self.system, tuple(found.values()))

    async def enrol_at_first_sight(self, patient: str) -> EnrolledPatient | None:
        """Like `enrol`, but also find a Patient that is too new for the server's search index."""
        found = await self._find_at_first_sight(patient)
        return found if self.unrecorded.of(patient) is None else await self.enrol(patient)

    async def _find_at_first_sight(self, patient: str) -> EnrolledPatient | None:
        """Like `enrol_at_first_sight`, but find an admitted patient even if her FHIR id cannot be stored.

        Until it is stored, another Patient with her number gets the same pid. So her consents must permit nothing by
        it, and it serves only for breaking the glass.
        """
        found = await self.enrol_for_read(patient)
        if found is None and _includes_linking(await self.upstream.capabilities()):
            reply = await self._enrol_cached({}, entries := await self._entries([patient]))
            return (reply if reply.unrecorded is None else await self._store(entries)).patient
        return found

    async def enrol_in_emergency(self, patient: str) -> bytes | None:
        """Return the pid under which to break the glass. It is provisional while enrolment is held after a restore."""
        if (found := await self._find_at_first_sight(patient)) is not None:
            return found.pid or await self._provisional_pid(patient)
        entry = next(iter(await self._entries([patient])), None)
        return None if entry is None else await self.enrol_alone_in_emergency(entry)

    async def enrol_alone_in_emergency(self, entry: DetailedEntry) -> bytes | None:
        """Like `enrol_in_emergency`, but for a Patient that has been read already, and without looking for links."""
        found = (await self._store([entry])).patient
        return None if found is None else found.pid or await self._provisional_pid(entry.id)

    async def _provisional_pid(self, patient: str) -> bytes | None:
        # This request carries no name, so her numbers alone could make her somebody else.
        return await self.custodian.enrol_in_emergency(self.system, PatientEntry(patient), self.wait_s)

    async def _store(self, entries: Sequence[PatientEntry]) -> ReadEnrolment:
        found = await self.custodian.enrol_patients(self.system, entries, self.wait_s)
        return ReadEnrolment(found[0] if found else None)

    async def _enrol_cached(self, replies: Replies, entries: Sequence[PatientEntry]) -> ReadEnrolment:
        if (key := tuple(entries)) not in replies or replies[key].unrecorded is not None:
            replies[key] = await self.custodian.enrol_for_read(self.system, entries, self.wait_s)
        return replies[key]

    async def enrol_by_identifiers(self, identifiers: Sequence[tuple[str, str]]) -> None:
        """Enrol the server's patients who have one of these identifiers.

        The first Patient that is seen with an identifier gets the identity that an admission has created for it, so
        call this before a client writes an identifier into a Patient.
        """
        if entries := await self.with_identifiers(identifiers):
            await self.custodian.enrol_patients(self.system, entries, self.wait_s)

    async def enrol_by_number(self, system: str | None, value: str) -> None:
        """Enrol the server's patients who have this id or identifier, so that the patient directory finds them."""
        is_id = system is None or system.removesuffix("/") == self.system.removesuffix("/")
        names = [value] if is_id and is_fhir_id(value) else []
        if supports_search(await self.upstream.capabilities(), "Patient", "identifier"):
            token = _escaped(value) if system is None else f"{_escaped(system)}|{_escaped(value)}"
            found = await self._search(("identifier", token)) or ()
            names += [one.id for one in found if any(value == listed for _, listed in one.identifiers)][:LINKS_MAX]
        for name in dict.fromkeys(names):
            await self.enrol_at_first_sight(name)

    async def with_identifiers(self, identifiers: Iterable[tuple[str, str]]) -> list[DetailedEntry]:
        """Return the server's Patients that have one of these identifiers, if it can search for them."""
        usable = sorted(one for one in identifiers if not is_placeholder(one[1], is_record_number=True))
        if not usable or not supports_search(await self.upstream.capabilities(), "Patient", "identifier"):
            return []
        found = dict[str, DetailedEntry]()
        for tokens in comma_lists(f"{_escaped(system)}|{_escaped(value)}" for system, value in usable):
            found |= {one.id: one for one in await self._search(("identifier", tokens)) or ()}
        return [*found.values()]

    async def read(self, patient: str) -> ExtractedResource | None:
        """Return a Patient resource, or None. An impossible id costs a request too, so that it takes as long."""
        try:
            item = await self.upstream.read("Patient", patient if is_fhir_id(patient) else _NOBODY)
        except RequestError as failure:
            if failure.fault in (NOT_FOUND, FORBIDDEN_UPSTREAM):
                return None
            raise
        # A server that ignores case, or redirects, must not give one patient a second identity without her consents.
        return item if item.resource_type == "Patient" and item.resource.get("id") == patient else None

    async def is_absent(self, patient: str) -> bool:
        """Return whether the server says that it has no such Patient. Unlike in `read`, a refusal does not count."""
        try:
            await self.upstream.read("Patient", patient if is_fhir_id(patient) else _NOBODY)
        except RequestError as failure:
            return failure.fault is NOT_FOUND
        return False

    async def _with_linking(self, patient: str) -> list[DetailedEntry]:
        """Return a Patient, and then the others that link to it, since servers often put a link on one side only."""
        statement, name = await self.upstream.capabilities(), patient if is_fhir_id(patient) else _NOBODY
        found = await in_bundle(_LINKING, name, self._each_with_linking)
        if found is None and _includes_linking(statement):
            found = await self._search(("_id", name), _LINKING)
        if found is None:
            found = await self._entries([patient])
            if supports_search(statement, "Patient", "link"):
                found += await self._search(("link", f"Patient/{name}")) or ()
        own = next((one for one in found if one.id == patient), None)
        names = names_of_patient([patient], () if own is None else own.identifiers)
        changed = set[str]() if self.changes is None else await self.changes.linking_to(names)
        if own is None:
            return []
        found += await self._entries(sorted(changed - {one.id for one in found})[:LINKS_MAX])
        return [own, *[one for one in found if one.id != patient and _links_to(one, names)][:LINKS_MAX]]

    async def _each_with_linking(self, patients: Sequence[str]) -> dict[str, list[DetailedEntry]]:
        """Find several Patients and those that link to them. Return nothing unless the server finds all of them."""
        statement, ids = await self.upstream.capabilities(), ("_id", ",".join(patients))
        if _includes_linking(statement):
            searches = [[ids, _LINKING]]
        elif self.upstream.traits.index_lag_s:  # Only a read shows a new link at once.
            return {}
        else:
            links = [("link", ",".join(f"Patient/{one}" for one in patients))]
            searches = [[ids], links] if supports_search(statement, "Patient", "link") else [[ids]]
        pages = [await self.upstream.first_page(("Patient",), one) for one in searches]
        items = (one for page in pages for one in page.items if one.resource_type == "Patient")
        found = {x.id: x for x in (one.derived(entry_of, self.upstream.base) for one in items) if is_fhir_id(x.id)}
        if any(page.next_url or page.is_incomplete for page in pages) or not found.keys() >= {*patients}:
            return {}
        return {name: [*found.values()] for name in patients}

    async def _search(self, *parameters: tuple[str, str]) -> list[DetailedEntry] | None:
        """Return the first page of a search for Patients, or None if the server does not offer that search."""
        try:
            page = await self.upstream.first_page(("Patient",), parameters)
        except RequestError as failure:
            if failure.fault not in (SEARCH_REFUSED, FORBIDDEN_UPSTREAM):
                raise
            return None
        found = (one.derived(entry_of, self.upstream.base) for one in page.items if one.resource_type == "Patient")
        entries = self._note_seen([one for one in found if is_fhir_id(one.id)])
        if page.is_incomplete:  # The missing Patient could be a duplicate, whose restrictions must apply.
            raise RequestError(NO_UPSTREAM)
        return entries

    async def _entries(self, patients: Sequence[str]) -> list[DetailedEntry]:
        found = [await self.read(one) for one in patients]
        return self._note_seen([one.derived(entry_of, self.upstream.base) for one in found if one is not None])

    def _note_seen(self, entries: list[DetailedEntry]) -> list[DetailedEntry]:
        if self.seen is not None:
            self.seen.extend(entries)
        return entries
