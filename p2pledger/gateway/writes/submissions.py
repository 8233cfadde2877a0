"""Recognise an MHD submission that was sent before, by the `masterIdentifier` of its documents, in overlay mode."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any
from urllib.parse import urlencode

from p2pledger.gateway.errors import NOT_FOUND
from p2pledger.gateway.files.binary import BinaryFile, Files, compute
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.search.references import any_of, binaries_in, name_of
from p2pledger.gateway.upstream.client import FORBIDDEN_UPSTREAM, SEARCH_REFUSED
from p2pledger.gateway.upstream.downloads import FileDownload
from p2pledger.gateway.writes.conditions import with_targets
from p2pledger.gateway.writes.documents import DUPLICATE_DOCUMENT, OTHER_CONTENT, replaced_documents
from p2pledger.gateway.writes.stored import WriteRequest, parse_resource
from p2pledger.gateway.writes.unfiltered import UnfilteredRecords
from p2pledger.health.fhir.document_ids import is_submission_set, unique_id
from p2pledger.health.fhir.editing import editable, edited
from p2pledger.health.fhir.inheritance import identifiers_of
from p2pledger.health.fhir.resources import local_id
from p2pledger.health.fhir.sensitivity import marks
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.service.http.errors import RequestError

_MAY_DIFFER = frozenset({"id", "meta", "text", "date", "identifier", "securityLabel", "contained"})
"""What a sender makes anew for each attempt, or a server or the hospital changes afterwards."""


def with_subjects_as_conditions(requests: Sequence[WriteRequest]) -> list[WriteRequest]:
    """Add a conditional reference to each subject of a submission that has only the patient's identifier."""
    changed = [*requests]
    for place, item in _submitted(requests).items():
        subject = (resource := editable(item)).get("subject")
        if isinstance(subject, dict) and "reference" not in subject and (numbers := [*identifiers_of(subject)]):
            subject["reference"] = f"Patient?{_by_number(numbers[0])}"
            changed[place] = replace(requests[place], data=edited(resource).data)
    return changed


def document_conditions(requests: Sequence[WriteRequest]) -> list[WriteRequest]:
    """Return a condition whose lock makes a retry of a submission wait for the first attempt."""
    numbers = sorted(filter(None, (unique_id(one.resource) for one in _submitted(requests).values())))
    return [WriteRequest("POST", "DocumentReference", condition=_by_number(one)) for one in numbers[:1]]


@dataclass(frozen=True, slots=True)
class RepeatedSubmissions:
    """Compares one transaction with the stored documents. All methods raise RequestError."""

    stored: UnfilteredRecords
    files: Files

    async def recognised(self, requests: Sequence[WriteRequest]) -> list[WriteRequest]:
        """Make each entry that is stored already look like a conditional create that has found its record."""
        items, found, replaced = _submitted(requests), dict[str, str](), list[str]()
        documents = {requests[at].full_url: one for at, one in items.items() if one.resource_type != "List"}
        for url, item in documents.items():
            if (earlier := await self._same_document(item)) is not None:
                found |= {url: name_of(earlier)} | await self._same_files(item, earlier, requests)
                replaced += replaced_documents([earlier.resource])
        for place, item in items.items() if documents and documents.keys() <= found.keys() else ():
            if item.resource_type == "List" and (lists := await self._numbered(item, [*identifiers_of(item.resource)])):
                found[requests[place].full_url] = name_of(lists[0])

        def settled(one: WriteRequest) -> WriteRequest:
            if one.full_url in found:
                return replace(one, identifier=local_id(found[one.full_url]))
            if one.method != "DELETE" and f"{one.resource_type}/{one.identifier}" in replaced:
                return replace(one, method="POST", match=None)  # The first attempt has superseded it.
            return with_targets(one, found)

        return [*map(settled, requests)]

    async def _same_document(self, item: ExtractedResource) -> ExtractedResource | None:
        number, query = unique_id(item.resource), self.stored.query
        found = await self._numbered(item, [number] if number else [])
        if not (found := [one for one in found if unique_id(one.resource) == number]):
            return None
        self.stored.note(found[:1])
        earlier, sent = found[0].resource, item.resource
        names = sent.keys() - _MAY_DIFFER - ({"status"} if sent.get("status") == "current" else set())
        is_same = all(_without_links(sent[name]) == _without_links(earlier.get(name)) for name in names - {"content"})
        is_same &= marks(sent) <= marks(earlier) and replaced_documents([sent]) == replaced_documents([earlier])
        if not is_same or (not query.is_source and await self.stored.hidden_among(found[:1])):
            raise RequestError(DUPLICATE_DOCUMENT)
        return found[0]

    async def _numbered(self, item: ExtractedResource, numbers: Sequence[str]) -> list[ExtractedResource]:
        """Return the records of the same type and patient that have one of these identifiers."""
        records, query = self.stored.records, self.stored.query
        owners = records.upstream.owners(item)
        if not numbers or len(owners) != 1 or not query.caller.scopes.permit("c", item.resource):
            return []
        if not query.is_about(min(owners)) or await records.authoriser.directory.pid(min(owners)) is None:
            return []
        try:
            return await self.stored.search(item.resource_type, [("identifier", any_of(numbers))], min(owners))
        except RequestError as failure:
            if failure.fault not in (SEARCH_REFUSED, FORBIDDEN_UPSTREAM, NOT_FOUND):
                raise
            return []  # A server without this search must still get its letters.

    async def _same_files(
        self, item: ExtractedResource, earlier: ExtractedResource, requests: Sequence[WriteRequest]
    ) -> dict[str, str]:
        """Return the stored file for each of a document's temporary URLs. Raises OTHER_CONTENT."""
        upstream, files, found = self.stored.records.upstream, dict(self._sent_files(requests)), dict[str, str]()
        new, old = ([*values_at(one.resource, ["content", "attachment"])] for one in (item, earlier))
        if len(new) != len(old):
            raise RequestError(OTHER_CONTENT)
        for sent, stored in zip(new, old, strict=True):
            url, ids = str(next(values_at(sent, ["url"]), "")), binaries_in({"attachment": stored}, upstream.base)
            if url in files and ids:
                found[url] = f"Binary/{min(ids)}"
                is_same = await _digest(files[url]) == await _digest(await FileDownload(upstream, min(ids)).whole())
            else:
                is_same = sent == stored
            if not is_same:
                raise RequestError(OTHER_CONTENT)
        return found

    def _sent_files(self, requests: Sequence[WriteRequest]) -> Iterator[tuple[str, BinaryFile]]:
        for one in (one for one in requests if (one.method, one.resource_type) == ("POST", "Binary")):
            yield one.full_url, self.files[parse_resource(one.data, "Binary").resource["data"]]


def _submitted(requests: Sequence[WriteRequest]) -> dict[int, ExtractedResource]:
    """Return the new lists and documents by their places, or nothing if the transaction has no SubmissionSet."""
    lists = (parse_resource(x.data, "List") for x in requests if (x.method, x.resource_type) == ("POST", "List"))
    if len(requests) < 2 or not any(is_submission_set(one.resource) for one in lists):
        return {}
    return {
        place: parse_resource(one.data, one.resource_type)
        for place, one in enumerate(requests)
        if one.method == "POST" and one.identifier is None and one.resource_type in ("List", "DocumentReference")
    }


def _by_number(number: str) -> str:
    return urlencode({"identifier": any_of([number])})


def _without_links(value: Any) -> Any:
    """Leave out the addresses in a value, which the server has resolved."""
    if isinstance(value, dict):
        return {name: _without_links(one) for name, one in value.items() if name != "reference"}
    return [*map(_without_links, value)] if isinstance(value, list) else value


async def _digest(file: BinaryFile) -> bytes | None:
    return None if file.content is None else await compute(partial(file.content.digest, "sha256"), file.content)
