"""Carry a record's protection over to a new version whose writer knows nothing of it.

Each function changes the new version in place. The gateway uses them in overlay mode, and the custodian for a vault.
"""

from collections.abc import Collection, Iterable
from typing import Any

from p2pledger.fhir.sensitivity import LABELS, coding_of, explicit_marks, marks
from p2pledger.fhir.spans import Resource
from p2pledger.primitives.errors import InvalidInput

_VISITS = ("Encounter", "EpisodeOfCare")
_KIND_OF_VISIT = (
    *("type", "serviceType", "serviceProvider", "location", "episodeOfCare", "basedOn", "appointment"),
    *("reasonCode", "reasonReference", "diagnosis", "hospitalization", "contained"),
)


def keep_labels(stored: Resource, new: dict[str, Any]) -> None:
    """Add the security labels of the stored version. Raises InvalidInput."""
    _keep_in_meta(new, "security", _listed(stored.get("meta"), "security"))
    _keep_in_meta(new, "tag", filter(marks, _listed(stored.get("meta"), "tag")))
    _keep(new, "securityLabel", (one for one in _listed(stored, "securityLabel") if marks({"securityLabel": one})))
    if _strictness(stored) > _strictness(new):
        new["confidentiality"] = stored["confidentiality"]
    # Any other label is on a part of the record, such as a contained resource, which the new version may not have.
    present = explicit_marks(new)
    parts = {name: value for name, value in stored.items() if name != "confidentiality"}
    _keep_in_meta(new, "security", (one for key, one in explicit_marks(parts).items() if key not in present))


def keep_visit(stored: Resource, new: dict[str, Any]) -> None:
    """Add the stored version's visit if the new one names none, because the patient may have hidden that visit."""
    kind = stored["resourceType"]
    if kind != "DocumentReference":
        _keep_omitted(stored, new, ("partOf",) if kind == "Encounter" else ("encounter", "context"))
    elif _listed(stored.get("context"), "encounter") and isinstance(new.setdefault("context", {}), dict):
        _keep_omitted(stored["context"], new["context"], ("encounter",))


def keep_sensitivity(stored: Resource, new: dict[str, Any], lost: Collection[str]) -> None:
    """Make up for the labels that only the stored version has by its codes and references. Raises InvalidInput.

    A visit keeps the elements that the new version omits. A security label would hide all of its care, and would keep
    a patient who has left psychiatry off her new ward's list.
    """
    labels = [one for one in LABELS.values() if one in lost and one != "N"]
    if stored["resourceType"] not in _VISITS:
        _keep_in_meta(new, "security", map(coding_of, labels))
    elif labels:
        _keep_omitted(stored, new, _KIND_OF_VISIT)


def is_same_content(stored: Resource, new: Resource) -> bool:
    """Return whether a new version would change nothing but what a server sets by itself."""
    ignored = {"versionId", "lastUpdated", *(() if _listed(new.get("meta"), "source") else ["source"])}

    def content(resource: Resource) -> Resource:
        meta = resource.get("meta", {})
        return {**resource, "meta": {x: meta[x] for x in meta.keys() - ignored} if isinstance(meta, dict) else meta}

    return content(stored) == content(new)


def _keep_omitted(stored: Resource, new: dict[str, Any], names: Iterable[str]) -> None:
    new.update({name: stored[name] for name in names if name in stored and not new.get(name)})


def _keep_in_meta(resource: dict[str, Any], name: str, labels: Iterable[Any]) -> None:
    if wanted := [*labels]:
        if not isinstance(resource.setdefault("meta", {}), dict):
            raise InvalidInput("the record's meta is not an object")
        _keep(resource["meta"], name, wanted)


def _keep(parent: dict[str, Any], name: str, labels: Iterable[Any]) -> None:
    present = _listed(parent, name)
    if missing := [one for one in labels if one not in present]:
        parent[name] = present + missing


def _listed(parent: object, name: str) -> list[Any]:
    value = parent.get(name) if isinstance(parent, dict) else None
    return [one for one in (value if isinstance(value, list) else [value]) if one is not None]


def _strictness(resource: Resource) -> int:
    """Rank a Composition's `confidentiality`: normal, restricted or unknown, and very restricted."""
    code = resource.get("confidentiality", "N")
    return 2 if code == "V" else len(marks({"confidentiality": code}))
