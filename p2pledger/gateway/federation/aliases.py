"""Give another source's records ids that cannot be confused with our own.

FHIR ids are local to a server: `Encounter/5` at another hospital is not our `Encounter/5`, which may be another
patient's. In a merged chart, that encounter is `Encounter/at-NAME.5`, in its id, in references to it, and in filters.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from hashlib import sha256

from p2pledger.gateway.hints import Hints, HintTable
from p2pledger.gateway.search.definitions import PARAMETERS
from p2pledger.gateway.search.references import target_of
from p2pledger.health.fhir.editing import editable, edited
from p2pledger.health.fhir.resources import local_id, objects_in
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.fhir.subjects import subjects_of
from p2pledger.service.http.errors import Fault, RequestError

_ID_MAX, _HASH_LENGTH = 64, 24
_HASHED = re.compile(rf"-\.[0-9a-f]{{{_HASH_LENGTH}}}")
_LONG_IDS = HintTable("long ids", lifetime_s=7 * 86_400, texts_max=200_000, is_constant=True)
"""The ids that are too long to be prefixed, by their aliases."""
_FORGOTTEN = Fault(400, "invalid", "An id of another source's record is no longer known. Search for the record again.")
_Parameters = Sequence[tuple[str, str]]


class Aliases:
    """Translates between another source's ids and the ids under which we serve its records."""

    def __init__(self, name: str, base: str | None, hints: Hints) -> None:
        """Prefix ids with `at-NAME.`. `base` is the URL that begins absolute references in the source's records."""
        self.prefix, self.base, self._hints = f"at-{name}.", base, hints

    def alias(self, identifier: str) -> str:
        """Return our id for one of the source's."""
        if len(self.prefix) + len(identifier) <= _ID_MAX and not _HASHED.fullmatch(identifier):
            return self.prefix + identifier
        alias = f"{self.prefix}-.{sha256(identifier.encode()).hexdigest()[:_HASH_LENGTH]}"
        self._hints.note(_LONG_IDS, {(alias,): (identifier,)})
        return alias

    async def original(self, alias: str) -> str | None:
        """Return the source's id for one of ours, or None if it is not this source's. Raises RequestError."""
        return self._original(alias, await self._long_ids([alias]))

    async def _long_ids(self, texts: Iterable[str]) -> dict[str, str]:
        """Return the source's id for each known alias with a hash that occurs in these texts."""
        aliases = {one for text in texts for one in re.findall(re.escape(self.prefix) + _HASHED.pattern, text)}
        found = await self._hints.find(_LONG_IDS, [(one,) for one in sorted(aliases)])
        return {alias: identifier for (alias,), (identifier,) in found.items()}

    def _original(self, alias: str, long_ids: Mapping[str, str]) -> str | None:
        if not alias.startswith(self.prefix):
            return None
        identifier = alias.removeprefix(self.prefix)
        if _HASHED.fullmatch(identifier) and alias not in long_ids:
            raise RequestError(_FORGOTTEN)
        return long_ids.get(alias, identifier)

    def record(self, item: ExtractedResource, patient: str) -> ExtractedResource:
        """Return a record with our ids. References to its patient become references to ours, `Patient/<patient>`."""
        subjects = subjects_of(item.resource)
        theirs = {local_id(name.partition("\n")[0]) for name in subjects.names}
        resource = editable(item)
        for element, _ in objects_in(resource):
            if isinstance(element.get("reference"), str):
                element["reference"] = self._reference(element["reference"], theirs, patient)
            address, *chart = str(element.get("url")).partition("?patient=")  # A vault's link may name its chart.
            attached = target_of(address if self.base is None else element.get("url"), self.base)
            if attached is not None:
                element["url"] = f"{attached[0]}/{self.alias(attached[1])}{''.join(chart)}"
        if isinstance(resource.get("id"), str):
            meta = resource.setdefault("meta", {}) if self.base is not None else None
            if isinstance(meta, dict):
                meta["source"] = f"{self.base}/{item.resource_type}/{resource['id']}"
            resource["id"] = self.alias(resource["id"])
        return edited(resource)

    def provenance(self, item: ExtractedResource) -> ExtractedResource:
        """Return the gateway's Provenance for one of the source's records, with our id as its target."""
        resource = editable(item)
        for target in resource["target"]:
            target["reference"] = self._reference(target["reference"], set(), "")
        return edited(resource)

    def _reference(self, address: str, theirs: set[str], patient: str) -> str:
        target = target_of(address, self.base)
        is_patient = address.startswith("urn:uuid:") if target is None else target[0] == "Patient"
        if is_patient and local_id(address) in theirs:
            return f"Patient/{patient}"
        if target is None:
            return address
        return f"{target[0]}/{self.alias(target[1])}{''.join(address.partition('/_history/')[1:])}"

    async def filters(self, resource_type: str, parameters: _Parameters, patient: str) -> _Parameters | None:
        """Return the filters with the source's ids, or None if they can only match records of other sources."""
        found, long_ids = [], await self._long_ids(value for _, value in parameters)
        for name, value in parameters:
            if _holds_ids(resource_type, name):
                values = (self._value(name, one, patient, long_ids) for one in value.split(","))
                value = ",".join(filter(None, values))  # noqa: PLW2901
            if value:
                found.append((name, value))
            elif not name.endswith(":not"):
                return None
        return found

    def _value(self, name: str, value: str, patient: str, long_ids: Mapping[str, str]) -> str | None:
        if ":" in value or value == f"Patient/{patient}":  # A URL means the same everywhere.
            return value
        if value == patient and name.endswith(":Patient"):
            return f"Patient/{patient}"
        address, marker, version = value.partition("/_history/")
        kind, slash, identifier = address.rpartition("/")
        original = self._original(identifier, long_ids)
        return None if original is None else f"{kind}{slash}{original}{marker}{version}"


def _holds_ids(resource_type: str, name: str) -> bool:
    """Return whether the values of this search parameter are ids or references."""
    plain, _, modifier = name.partition(":")
    parameter = PARAMETERS.get(resource_type, {}).get(plain)
    is_reference = parameter is not None and parameter.kind == "reference"
    return (plain == "_id" or is_reference) and modifier not in ("missing", "identifier")
