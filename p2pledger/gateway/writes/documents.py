"""Check the documents in a transaction, as the recipient of IHE MHD's Provide Document Bundle (ITI-65) must.

Each file is taken out of its Binary and examined, and a token stands for it until a writer stores it. The checks apply
to every transaction that has a file or a SubmissionSet. They concern only what was sent, so a refusal reveals nothing.
"""

from base64 import b64encode
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, TypeAlias
from uuid import NAMESPACE_URL, uuid5

import msgspec

from p2pledger.gateway.files.binary import BinaryFile, Files, compute, content_of
from p2pledger.gateway.files.content import FileContent, Scratch
from p2pledger.gateway.files.large_json import new_token
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.writes.sent_bundles import MALFORMED_BUNDLE, plain_names
from p2pledger.health.fhir.editing import editable
from p2pledger.health.fhir.inheritance import links
from p2pledger.health.fhir.resources import objects_in
from p2pledger.health.fhir.spans import ExtractedResource, Resource
from p2pledger.health.fhir.subjects import subjects_of
from p2pledger.primitives.errors import InvalidInput
from p2pledger.service.http.auth.scopes import Scopes
from p2pledger.service.http.errors import FHIR_JSON, Fault, RequestError

_Json: TypeAlias = dict[str, Any]
NOT_IN_A_BINARY = Fault(
    413, "too-costly", "The request is too long. Send a large file as a Binary, and not inside another resource."
)
NEEDS_DOCUMENT = Fault(
    422, "invalid", "A vault takes a Binary only in a transaction with the DocumentReference that points to it."
)
OTHER_PERSON = Fault(
    422,
    "invalid",
    "XDSPatientIdDoesNotMatch: a document gives another identifier or date of birth than the patient under whom it is "
    "filed. Correct the subject or the document. Nothing was stored.",
)
DUPLICATE_DOCUMENT = Fault(
    422,
    "conflict",
    "XDSDuplicateUniqueIdInRegistry: the chart has a document with this masterIdentifier already. Nothing was stored.",
)
OTHER_CONTENT = Fault(
    422,
    "conflict",
    "XDSNonIdenticalHash: the patient has a document with this masterIdentifier and other content. Give a new version "
    "an identifier of its own. Nothing was stored.",
)
_SIGNS = (b'"Binary"', b'"submissionset"', b'"document"')
"""A transaction without any of these has no documents, and need not be parsed here."""
_BAD_DATA = Fault(400, "invalid", "A Binary needs a contentType, and its data in base64.")
_ELSEWHERE = "urn:p2pledger:external-reference"
_SUPERSEDE = {
    "resourceType": "Parameters",
    "parameter": [
        {
            "name": "operation",
            "part": [
                {"name": "type", "valueCode": "replace"},
                {"name": "path", "valueString": "DocumentReference.status"},
                {"name": "value", "valueCode": "superseded"},
            ],
        }
    ],
}


@dataclass(frozen=True, slots=True)
class Submission:
    """A transaction whose documents have been checked."""

    data: bytes
    files: Files = field(default_factory=dict)
    unexamined: frozenset[int] = frozenset()
    """The positions of the entries whose files could not be examined."""
    unlinked: frozenset[int] = frozenset()
    """The positions of the entries whose references to other servers were turned into text."""
    added: int = 0
    """How many entries the gateway has added at the end. The response leaves them out."""


async def received_file(
    binary: _Json, long_files: Mapping[str, FileContent], scratch: Scratch
) -> tuple[str, BinaryFile]:
    """Examine the file of a Binary that was sent, and put a token in its place. Raises RequestError."""
    try:
        content = content_of(binary, long_files, scratch)
    except InvalidInput as error:
        raise RequestError(_BAD_DATA) from error
    if content is None or not content.size or not isinstance(binary.get("contentType"), str):
        raise RequestError(_BAD_DATA)
    file = await BinaryFile.of({"resourceType": "Binary"}, content)
    if problem := file.findings.problem:  # It would be restricted, and its sender would not know why.
        raise RequestError(Fault(422, "invalid", f"A file is refused, because {problem}."))
    binary.pop("_data", None)
    binary["data"] = token = new_token()
    return token, file


async def submission(
    data: bytes, long_files: Mapping[str, FileContent], scratch: Scratch, bases: Sequence[str]
) -> Submission:
    """Check a transaction. Raises RequestError.

    `long_files` were taken out of it while it was received. `bases` are the URLs under which our own records are known.
    """
    if not long_files and not any(sign in data for sign in _SIGNS):
        return Submission(data)
    try:
        return await _checked(data, long_files, scratch, bases)
    except RecursionError as error:  # The depth of the entries is checked only when they are written.
        raise RequestError(MALFORMED_BUNDLE) from error


async def _checked(
    data: bytes, long_files: Mapping[str, FileContent], scratch: Scratch, bases: Sequence[str]
) -> Submission:
    bundle = _parsed(data)
    entries = bundle["entry"]
    documents = [one for one in entries if _is_created(one, "Bundle") and one["resource"].get("type") == "document"]
    for entry in documents:
        _wrap_in_binary(entry, long_files)
    binaries = {place: one for place, one in enumerate(entries) if _is_created(one, "Binary")}
    if not long_files.keys() <= {str(one["resource"].get("data")) for one in binaries.values()}:
        raise RequestError(NOT_IN_A_BINARY)
    sets = [one for one in entries if "submissionset" in values_at(one, ["resource", "code", "coding", "code"])]
    if not binaries and not sets:
        return Submission(data)
    _use_temporary_urls(entries)
    files, unexamined = dict[str, BinaryFile](), set[int]()
    for place, entry in binaries.items():
        token, files[token] = await received_file(entry["resource"], long_files, scratch)
        unexamined |= set() if files[token].findings.is_examined else {place}
        await _attach(entry, entries, None if any(entry is one for one in documents) else files[token].content)
    unlinked = frozenset(place for place, one in enumerate(entries) if sets and _unlink(one, bases))
    added = [*_supersessions(entries)] if sets else []
    if sets:
        _check_submission_set(entries, len(sets))
    return Submission(
        msgspec.json.encode(bundle | {"entry": entries + added}), files, frozenset(unexamined), unlinked, len(added)
    )


def _parsed(data: bytes) -> _Json:
    try:
        bundle = editable(data)
    except msgspec.DecodeError as error:
        raise RequestError(MALFORMED_BUNDLE) from error
    entries = bundle.get("entry")
    if not isinstance(entries, list) or not all(isinstance(one, dict) for one in entries):
        raise RequestError(MALFORMED_BUNDLE)
    for one in entries:
        if not isinstance(one.get("resource", {}), dict) or not isinstance(one.get("fullUrl", ""), str):
            raise RequestError(MALFORMED_BUNDLE)
    return bundle


def _kind(entry: _Json) -> object:
    return entry.get("resource", {}).get("resourceType")


def _is_created(entry: _Json, kind: str | None = None) -> bool:
    return "POST" in values_at(entry, ["request", "method"]) and "resource" in entry and kind in (None, _kind(entry))


def _wrap_in_binary(entry: _Json, long_files: Mapping[str, FileContent]) -> None:
    """Turn a FHIR document into a file, so that it is stored and protected as a whole, like any other document."""
    text = msgspec.json.encode(entry["resource"])
    if any(token.encode() in text for token in long_files):
        raise RequestError(NOT_IN_A_BINARY)
    entry["resource"] = {"resourceType": "Binary", "contentType": FHIR_JSON, "data": b64encode(text).decode()}
    entry["request"] = {"method": "POST", "url": "Binary"}


def _use_temporary_urls(entries: Sequence[_Json]) -> None:
    """Give every new record a `urn:uuid:` URL, the only kind by which the writers let entries refer to each other."""
    renamed = dict[str, str]()
    for place, entry in enumerate(entries):
        url = entry.get("fullUrl", "")
        if _is_created(entry) and not url.startswith("urn:uuid:"):
            entry["fullUrl"] = temporary = uuid5(NAMESPACE_URL, f"{place} {url}").urn
            is_copy = not url and _kind(entry) == "DocumentReference"  # It may replace the document whose id it has.
            renamed |= dict.fromkeys(() if is_copy else plain_names(url, entry["resource"]), temporary)
    for one in (one for entry in entries for one, _ in objects_in(entry.get("resource", {}))) if renamed else ():
        for member in ("reference", "url"):
            if isinstance(one.get(member), str):
                one[member] = renamed.get(one[member], one[member])


def _unlink(entry: _Json, bases: Sequence[str]) -> bool:
    """Turn an entry's references to other servers into text, and return whether it had any.

    A source often names the encounter on its own server. Servers refuse such a reference, or take it for the record of
    their own that has the same id, which would be a wrong link. A patient is never unlinked: she must be one of ours.
    """
    ours = tuple(f"{base}/" for base in bases)
    elsewhere = [
        one
        for one, _ in (objects_in(entry["resource"]) if _kind(entry) in ("DocumentReference", "List") else ())
        if isinstance(address := one.get("reference"), str)
        and address.startswith(("http://", "https://"))
        and not address.startswith(ours)
        and "/Patient/" not in address
    ]
    for one in elsewhere:
        address = one.pop("reference")
        one.setdefault("display", address)
        one["extension"] = [*values_at(one, ["extension"]), {"url": _ELSEWHERE, "valueUri": address}]
    return bool(elsewhere)


async def _attach(binary: _Json, entries: Sequence[_Json], content: FileContent | None) -> None:
    """Check what the attachments say about a file, and make a record that has one the file's `securityContext`."""
    pointing = [(entry, one) for entry in entries for one in _attachments(entry) if one["url"] == binary["fullUrl"]]
    if not pointing:
        return
    records = sorted((entry for entry, _ in pointing), key=lambda one: _kind(one) != "DocumentReference")
    if len({subjects_of(one["resource"]).names for one in records}) > 1:
        raise _refusal("XDSPatientIdDoesNotMatch", "the records that point to a file are about different patients")
    for _, attachment in pointing:
        if content is not None:
            await _check_size_and_hash(attachment, content)
    names = [str(one.get("fullUrl") if _is_created(one) else one.get("request", {}).get("url")) for one in records]
    stated = str(next(values_at(binary["resource"], ["securityContext", "reference"]), ""))
    patients = [*values_at([one["resource"] for one in records], ["subject", "reference"])]
    if stated and stated not in (*names, *patients):
        raise _refusal("XDSRepositoryMetadataError", "a file's securityContext must be its document or its patient")
    binary["resource"]["securityContext"] = {"reference": stated if stated in names else names[0]}


def _attachments(entry: _Json) -> Iterator[_Json]:
    return (one for one, _ in objects_in(entry.get("resource", {})) if isinstance(one.get("url"), str))


async def _check_size_and_hash(attachment: _Json, content: FileContent) -> None:
    if attachment.get("size", content.size) != content.size:
        raise _refusal("XDSRepositoryMetadataError", f"an attachment's size is not that of its file, {content.size}")
    if "hash" in attachment:
        digest = await compute(partial(content.digest, "sha1"), content)
        # XDS writes the hash in hexadecimal, and many sources put that text into base64.
        spellings = (digest, digest.hex().encode(), digest.hex().upper().encode())
        if attachment["hash"] not in [b64encode(one).decode() for one in spellings]:
            raise _refusal("XDSRepositoryMetadataError", "an attachment's hash is not the SHA-1 of its file")


def _check_submission_set(entries: Sequence[_Json], count: int) -> None:
    if count > 1:
        raise _refusal("XDSRegistryMetadataError", "a submission has only one SubmissionSet")
    records = [one["resource"] for one in entries if _kind(one) in ("List", "DocumentReference")]
    if len({frozenset(x.rpartition("/")[2] for x in subjects_of(one).names) for one in records}) > 1:
        raise _refusal("XDSPatientIdDoesNotMatch", "the lists and documents of a submission must have one subject")
    sent = {one.get("fullUrl") for one in entries if _is_created(one, "Binary")}
    urls = [str(url) for url in values_at(records, ["content", "attachment", "url"])]
    if any(url.startswith("urn:uuid:") and url not in sent for url in urls):
        raise _refusal("XDSMissingDocument", "an attachment points to a file that is not in the submission")
    if not sent <= {*urls}:
        raise _refusal("XDSMissingDocumentMetadata", "a file of the submission has no DocumentReference")


def replaced_documents(resources: Sequence[Mapping[str, Any]]) -> list[str]:
    """Return the `Type/id` of each stored DocumentReference that one of these records replaces."""
    relations = (one for one in values_at([*resources], ["relatesTo"]) if "replaces" in values_at(one, ["code"]))
    targets = (str(x).partition("/_history/")[0] for one in relations for x in values_at(one, ["target", "reference"]))
    return [*dict.fromkeys("/".join(one.split("/")[-2:]) for one in targets if "DocumentReference/" in one)]


def copied_numbers(item: ExtractedResource, scopes: Scopes) -> set[str]:
    """Return the identifiers, such as order numbers, that a document may be related to although they are not checked.

    The document inherits the labels of any record that has one. Only a program that cannot read learns nothing by that.
    """
    if item.resource_type != "DocumentReference" or any(one.who != "system" or one.reads for one in scopes.granted):
        return set()
    return {one.name for one in links(item) if one.element in ("related", "encounter") and "|" in one.name}


def check_replacements(patients: Mapping[str, str | None], new: Iterable[tuple[Resource, str | None]]) -> None:
    """Refuse a document that replaces another patient's. `patients` has those of the records that are being updated."""
    for resource, patient in new:
        if any(patients.get(name, patient) != patient for name in replaced_documents([resource])):
            raise _refusal("XDSPatientIdDoesNotMatch", "a document cannot replace one of another patient")


def _supersessions(entries: Sequence[_Json]) -> Iterator[_Json]:
    """Yield an entry for each replaced document that the source has not updated itself, as older sources do not."""
    updated = [str(url) for one in entries if not _is_created(one) for url in values_at(one, ["request", "url"])]
    for name in replaced_documents([one["resource"] for one in entries if _is_created(one, "DocumentReference")]):
        if not any(url.endswith(name) for url in updated):
            yield {"resource": _SUPERSEDE, "request": {"method": "PATCH", "url": name}}


def _refusal(code: str, reason: str) -> RequestError:
    """Return an error that begins with one of the codes of IHE's document sharing."""
    return RequestError(Fault(422, "invalid", f"{code}: {reason}. Nothing was stored."))
