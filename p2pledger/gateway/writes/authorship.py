"""Mark the records that a patient's own app writes, and keep her from changing any other.

HL7's tag `PATRPT` tells readers that a record comes from the patient. Staff use that tag too, so a tag of our own says
who wrote the record. Some servers keep every tag that a record has ever had. A change by staff therefore adds a second
tag, instead of only removing the first.
"""

from collections.abc import Mapping
from typing import Any

import msgspec

from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.writes.stored import MALFORMED
from p2pledger.health.fhir.authorship import PATIENT_REPORTED, WRITER
from p2pledger.health.fhir.editing import editable, edited
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.service.http.auth.tokens import Bearer
from p2pledger.service.http.errors import Fault, RequestError

_BY_PATIENT, _BY_STAFF = {"system": WRITER, "code": "patient"}, {"system": WRITER, "code": "staff"}
_META = msgspec.json.Decoder(float_hook=msgspec.Raw)
_NOT_HERS = Fault(
    403,
    "forbidden",
    "A patient can change only records that she wrote and staff have not changed. Ask the hospital for a correction.",
)


def with_authorship(caller: Bearer, item: ExtractedResource, earlier: ExtractedResource | None) -> ExtractedResource:
    """Return a record as it is to be stored in place of `earlier`, if any. Raises RequestError."""
    before = [] if earlier is None else _writers(earlier)
    if caller.is_patient and earlier is not None and before != ["patient"]:
        raise RequestError(_NOT_HERS)
    if not (caller.is_patient or before or _writers(item)):
        return item
    tags = [PATIENT_REPORTED, _BY_PATIENT] if caller.is_patient else [_BY_STAFF]
    resource = editable(item)
    return edited(resource | {"meta": _with_tags(resource.get("meta", {}), tags)})


def as_written_by_patient(members: Mapping[str, msgspec.Raw]) -> dict[str, msgspec.Raw]:
    """Return the members of a new record with the patient's tags. Raises RequestError."""
    meta = _with_tags(_META.decode(members.get("meta", b"{}")), [PATIENT_REPORTED, _BY_PATIENT])
    return {**members, "meta": msgspec.Raw(msgspec.json.encode(meta))}


def _writers(item: ExtractedResource) -> list[object]:
    tags = values_at(item.resource, ["meta", "tag"])
    return [one.get("code") for one in tags if isinstance(one, Mapping) and one.get("system") == WRITER]


def _with_tags(meta: object, added: list[dict[str, str]]) -> dict[str, Any]:
    """Return `meta` with these tags, and without any claim of the client about who the writer is."""
    if not isinstance(meta, dict) or not isinstance(tags := meta.get("tag", []), list):
        raise RequestError(MALFORMED)
    kept = (one for one in tags if one not in added and not (isinstance(one, dict) and one.get("system") == WRITER))
    return meta | {"tag": [*kept, *added]}
