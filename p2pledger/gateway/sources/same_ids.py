"""Refuse a read by an id that several records of one patient have, and say how to read each of them.

Two custodians can use the same id, and so can two servers whose records one custodian has ingested. `vault_ids` deals
with the same id in different charts. Only records that the reader may see count, so a refusal reveals no hidden one.
"""

import json
from collections.abc import Sequence

from p2pledger.gateway.disclosure.gate import Page
from p2pledger.gateway.disclosure.grants import GrantedRecord
from p2pledger.gateway.files.binary import BinaryFile, compute
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.sources.vault_files import unique_file_id
from p2pledger.gateway.sources.vault_sessions import Readable
from p2pledger.http.errors import Fault, RequestError

_NAMED_MAX = 20
"""The most versions that a refusal lists. A search returns all of them."""


def different_records(page: Page) -> list[GrantedRecord]:
    """Return a page's records without those that differ from an earlier one only in `meta`."""
    found = dict[str, GrantedRecord]()
    for one in page.records:
        found.setdefault(json.dumps({**one.item.resource, "meta": None}, sort_keys=True), one)
    return [*found.values()]


def several_records(records: Sequence[GrantedRecord]) -> Fault:
    """Return the refusal to choose among these records."""
    versions = (
        one for record in records[:_NAMED_MAX] for one in values_at(record.item.resource, ["meta", "versionId"])
    )
    return Fault(
        409,
        "multiple-matches",
        f"This patient has {len(records)} different records with this id. Search with patient and _id to get all of "
        f"them, or add one of these to the record's path: {', '.join(f'/_history/{one}' for one in versions)}",
    )


async def require_one_file(identifier: str, patient: str, files: Sequence[tuple[Readable, BinaryFile]]) -> None:
    """Raise RequestError unless all these files have the same content."""
    if len(files) < 2:
        return
    different = {await _digest(file): unique_file_id(one.record) for one, file in files}
    if len(different) > 1:
        text = (
            f"This patient has {len(different)} different files with this id. Add ?patient={patient} to this URL, and "
            f"replace the id {identifier} with one of these: {', '.join(different.values())}"
        )
        raise RequestError(Fault(409, "multiple-matches", text))


async def _digest(file: BinaryFile) -> bytes | None:
    content = file.content
    return None if content is None else await compute(lambda: content.digest("sha256"), content)
