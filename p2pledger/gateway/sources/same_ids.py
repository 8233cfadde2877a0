"""Refuse a read by an id that several records of one patient have, and say how to read each of them.

Two custodians can use the same id, and so can two servers whose records one custodian has ingested. `vault_ids` deals
with the same id in different charts. Only records that the reader may see count, so a refusal reveals no hidden one.
"""

import json
from collections.abc import Collection, Iterable, Sequence

from p2pledger.gateway.disclosure.grants import GrantedRecord
from p2pledger.gateway.files.binary import BinaryFile, compute
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.sources.vault_files import unique_file_id
from p2pledger.gateway.sources.vault_sessions import Readable
from p2pledger.health.fhir.identity import is_globally_unique, is_server
from p2pledger.service.http.errors import Fault, RequestError

PARTIES = ("Location", "Organization", "Practitioner", "PractitionerRole")
"""The directory types in a chart, except Medication: a difference between two copies of a drug can harm a patient."""
_NAMED_MAX = 20
"""The most versions that a refusal lists. A search returns all of them."""


class SeveralRecords(RequestError):
    """Raised if the reader may see several different records or files with one id in a chart."""

    def __init__(self, text: str, versions: Sequence[str] = ()) -> None:
        super().__init__(Fault(409, "multiple-matches", text))
        self.versions = versions


def different_records(records: Iterable[GrantedRecord]) -> list[GrantedRecord]:
    """Return the records without those that differ from an earlier one only in `meta`."""
    found = dict[str, GrantedRecord]()
    for one in records:
        found.setdefault(json.dumps({**one.item.resource, "meta": None}, sort_keys=True), one)
    return [*found.values()]


def is_one_party(kind: str, identifier: str, sources: Collection[str] = ()) -> bool:
    """Return whether records with this id, from these sources, describe the same practitioner, organisation or place.

    Copies of such a record differ whenever they were made at different times, and any of them tells who is meant.
    """
    return kind in PARTIES and (is_globally_unique(identifier) or (len({*sources}) == 1 and is_server(*{*sources})))


def several_records(different: Sequence[GrantedRecord], visible: Iterable[GrantedRecord]) -> SeveralRecords:
    """Return the refusal to choose among the different records. `visible` includes their copies."""
    paths = ", ".join(f"/_history/{one}" for one in _versions(different[:_NAMED_MAX]))
    text = (
        f"This patient has {len(different)} different records with this id. Search with patient and _id to get all of "
        f"them. To patch one, send its version in If-Match. To read one, add one of these to the record's path: {paths}"
    )
    return SeveralRecords(text, _versions(visible))


def _versions(records: Iterable[GrantedRecord]) -> list[str]:
    return [str(version) for one in records for version in values_at(one.item.resource, ["meta", "versionId"])]


async def require_one_file(identifier: str, patient: str, files: Sequence[tuple[Readable, BinaryFile]]) -> None:
    """Raise SeveralRecords unless all these files have the same content."""
    if len(files) < 2:
        return
    different = {await _digest(file): unique_file_id(one.record) for one, file in files}
    if len(different) > 1:
        text = (
            f"This patient has {len(different)} different files with this id. Add ?patient={patient} to this URL, and "
            f"replace the id {identifier} with one of these: {', '.join(different.values())}"
        )
        raise SeveralRecords(text)


async def _digest(file: BinaryFile) -> bytes | None:
    content = file.content
    return None if content is None else await compute(lambda: content.digest("sha256"), content)
