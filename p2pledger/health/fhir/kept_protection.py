"""Carry a record's protection over to a new version whose writer knows nothing of it.

Each function changes the new version in place. The gateway uses them in overlay mode, and the custodian for a vault.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from p2pledger.health.fhir.clinical_dates import months_of
from p2pledger.health.fhir.compartments import class_of, further_classes
from p2pledger.health.fhir.correction_tags import AUTHOR, LINKS, SYSTEM, VISIT, corrections_of
from p2pledger.health.fhir.inheritance import VISITS, identifiers_of, links_in, passes_labels
from p2pledger.health.fhir.kept_marks import as_former, transfer_marks
from p2pledger.health.fhir.origins import author_references, visit_references
from p2pledger.health.fhir.resources import listed, objects_in
from p2pledger.health.fhir.sensitivity import LABELS, coding_of, explicit_marks, marks
from p2pledger.health.fhir.spans import Resource
from p2pledger.health.fhir.ties import tying_elements
from p2pledger.primitives.errors import InvalidInput, Rejected

_LINKS = (
    *("diagnosis", "reasonReference", "appointment", "basedOn", "request", "result", "hasMember", "specimen"),
    *("imagingStudy", "media", "relatesTo"),
)
"""The elements by which a record has parts, or belongs to an order or a letter (`belonging`)."""


@dataclass(frozen=True, slots=True)
class Restricted:
    """The ways in which the patient's restrictions cover a stored record for certain."""

    by_visit: bool
    by_record: bool
    by_author: bool
    by_class: bool
    periods: Collection[tuple[int, int]]
    """All of her hidden periods, each as its first and last month."""
    by_former_duplicate: bool = False
    """Whether the record belongs to a visit or record that a former duplicate hides."""


def may_lift_restriction(stored: Resource, new: Resource) -> bool:
    """Return whether an update changes anything by which a restriction could cover the record or its parts."""
    has_moved = _changes_visit(stored, new) or _drops_author(stored, new) or _months(stored) != _months(new)
    has_moved = has_moved or _drops_name(stored, new)
    return has_moved or _changes_class(stored, new) or any(_dropped_links(stored, new, name) for name in _links(stored))


def keep_restrictions(stored: Resource, new: dict[str, Any], restricted: Restricted) -> None:
    """Keep the new version and its parts under the restrictions that cover the stored one. Raises InvalidInput."""
    _keep_tags(new, codes := corrections_of(stored))  # First, so that a repeated correction is no further change.
    before, after = _months(stored), _months(new)
    if restricted.by_visit and (_changes_visit(stored, new) or _replaces_origin(stored, new)):
        codes.append(VISIT)
    if restricted.by_author and _drops_author(stored, new):
        codes.append(AUTHOR)
    if before and any(_overlap(before, one) and not _overlap(after, one) for one in restricted.periods):
        codes.append(f"{before[0]}-{before[1]}")
    _keep_tags(new, codes)
    if restricted.by_class and _changes_class(stored, new) and (kept := listed(stored, "category")):
        new["category"] = [*kept, *(one for one in listed(new, "category") if one not in kept)]  # The first counts.
    if restricted.by_former_duplicate:
        _keep_visit_unless_replaced(stored, new)
    if (restricted.by_visit or restricted.by_record or VISIT in codes) and not _is_described(stored, new):
        if _drops_name(stored, new):  # Its parts may name it by that number, and a visit may be filed again under it.
            keep_numbers(stored, new)
        for name in _links(stored):
            if isinstance(stored.get(name), list):
                keep_values(new, name, _dropped_links(stored, new, name))
            elif _dropped_links(stored, new, name):
                _keep_omitted(stored, new, [name])


def _is_described(stored: Resource, new: Resource) -> bool:
    """Return whether the stored record is lost, and described by its manifest in elements that the new one lacks."""
    return bool(stored["resourceType"] != new["resourceType"])


def _keep_visit_unless_replaced(stored: Resource, new: dict[str, Any]) -> None:
    """Keep the stored visit, unless the new version names a visit by its id or number. A mere text names none."""
    if any(one.get("reference") or one.get("identifier") for one in visit_references(new)):
        return
    if _is_described(stored, new):
        if _visits(stored):
            keep_in_doubt(new)
        return
    keep_visit(stored, new)
    if stored["resourceType"] == "DocumentReference":
        if isinstance(new.get("context"), dict):
            keep_values(new["context"], "encounter", listed(stored.get("context"), "encounter"))
        return
    for name in ("partOf",) if stored["resourceType"] == "Encounter" else ("encounter", "context"):
        if isinstance(stored.get(name), dict) and isinstance(new[name], dict):
            new[name] = stored[name] | new[name]


def keep_in_doubt(new: dict[str, Any]) -> None:
    """Have a record withheld in doubt for as long as the patient hides any visit. Raises InvalidInput."""
    _keep_tags(new, [VISIT])


def keep_unreadable(stored_class: str, new: dict[str, Any], restricted: Restricted) -> None:
    """Have the links and classes of a damaged version count for the record that replaces it.

    Raise InvalidInput if it would leave a hidden class, because the stored category cannot be kept.
    """
    if restricted.by_class and class_of(new) != stored_class:
        raise InvalidInput(
            f"{new['resourceType']}/{new.get('id')} changes the category of a damaged record, which a restriction "
            "covers. Run 'p2pledger vault repair' first, or leave the category as it was"
        )
    if restricted.by_visit or restricted.by_record or restricted.by_class:
        _keep_tags(new, [LINKS])


def is_cancelled_visit(resource: Resource) -> bool:
    """Return whether a record is an Encounter that has been withdrawn."""
    return resource["resourceType"] == "Encounter" and resource.get("status") in ("cancelled", "entered-in-error")


def keep_numbers(stored: Resource, new: dict[str, Any]) -> None:
    """Add the identifiers that the new version lacks, as former ones."""
    if isinstance(stored.get("identifier"), list):
        keep_values(new, "identifier", map(as_former, _dropped_numbers(stored, new)))
    elif "identifier" in stored and not new.get("identifier"):
        new["identifier"] = stored["identifier"]


def _drops_name(stored: Resource, new: Resource) -> bool:
    """Return whether a record that others can belong to loses an identifier. Nothing belongs to a person or a place."""
    return passes_labels(stored["resourceType"]) and bool(_dropped_numbers(stored, new))


def _dropped_numbers(stored: Resource, new: Resource) -> list[Any]:
    known = {*identifiers_of(new)}
    return [one for one in listed(stored, "identifier") if not known.issuperset(identifiers_of({"identifier": one}))]


def _links(resource: Resource) -> Iterable[str]:
    return dict.fromkeys((*_LINKS, *tying_elements(resource["resourceType"])))


def _replaces_origin(stored: Resource, new: Resource) -> bool:
    """Return whether a record without a visit gets another origin, in an element that cannot keep the old one too."""
    single = (name for name in tying_elements(stored["resourceType"]) if isinstance(stored.get(name), dict))
    return not _visits(stored) and any(new.get(name) and _dropped_links(stored, new, name) for name in single)


def _keep_tags(new: dict[str, Any], codes: Iterable[str]) -> None:
    _keep_in_meta(new, "tag", ({"system": SYSTEM, "code": one} for one in dict.fromkeys(codes)))


def _changes_class(stored: Resource, new: Resource) -> bool:
    return class_of(stored) != class_of(new) or not further_classes(stored) <= further_classes(new)


def _changes_visit(stored: Resource, new: Resource) -> bool:
    return _visits(stored) != _visits(new)


def _visits(resource: Resource) -> set[str]:
    """Name a record's visits, so that relative, absolute and `urn:` references to one visit are equal."""
    found = set[str]()
    for one in visit_references(resource):
        found |= {f"{link.kind or 'Encounter'}/{link.name}" for link in links_in(one, "")} or _targets([one])
    return found


def _drops_author(stored: Resource, new: Resource) -> bool:
    before, after = _targets(author_references(stored)), _targets(author_references(new))
    is_contained = any(one.startswith("#") for one in before)
    return not before <= after or (is_contained and stored.get("contained") != new.get("contained"))


def _dropped_links(stored: Resource, new: Resource, name: str) -> list[Any]:
    def targets_in(value: Any) -> set[str]:
        found = _targets(one for one, _ in objects_in(value) if "reference" in one or "identifier" in one)
        return {one for one in found if not one.startswith("#")}  # A contained record goes with its link.

    kept = targets_in(new.get(name))
    return [one for one in listed(stored, name) if not targets_in(one) <= kept]


def _targets(references: Iterable[Mapping[str, Any]]) -> set[str]:
    return {str(one.get("reference") or one.get("identifier") or one.get("display")) for one in references}


def _months(resource: Resource) -> tuple[int, int] | None:
    try:
        return months_of(resource)
    except Rejected:
        return None


def _overlap(months: tuple[int, int] | None, period: tuple[int, int]) -> bool:
    return months is not None and months[0] <= period[1] and period[0] <= months[1]


def keep_labels(stored: Resource, new: dict[str, Any]) -> None:
    """Add the security labels of the stored version. Raises InvalidInput."""
    keep_security_labels(stored, new)
    keep_values(new, "securityLabel", (one for one in listed(stored, "securityLabel") if marks({"securityLabel": one})))
    if _strictness(stored) > _strictness(new):
        new["confidentiality"] = stored["confidentiality"]
    # Any other label is on a part of the record, such as a contained resource, which the new version may not have.
    present = explicit_marks(new)
    parts = {name: value for name, value in stored.items() if name != "confidentiality"}
    _keep_in_meta(new, "security", (one for key, one in explicit_marks(parts).items() if key not in present))


def keep_security_labels(stored: Resource, new: dict[str, Any]) -> None:
    """Add the labels in another record's `meta`, and a visit's transfers. Raises InvalidInput."""
    _keep_in_meta(new, "security", listed(stored.get("meta"), "security"))
    _keep_in_meta(new, "tag", filter(marks, listed(stored.get("meta"), "tag")))
    keep_values(new, "extension", transfer_marks(stored))


def keep_visit(stored: Resource, new: dict[str, Any]) -> None:
    """Add the stored version's visit if the new one names none, because the patient may have hidden that visit."""
    kind = stored["resourceType"]
    if kind != "DocumentReference":
        _keep_omitted(stored, new, ("partOf",) if kind == "Encounter" else ("encounter", "context"))
    elif listed(stored.get("context"), "encounter") and isinstance(new.setdefault("context", {}), dict):
        _keep_omitted(stored["context"], new["context"], ("encounter",))


def keep_sensitivity(stored: Resource, new: dict[str, Any], lost: Collection[str]) -> None:
    """Add the labels that only the stored version has by its codes and references. Raises InvalidInput.

    A visit gets none, and keeps its elements instead (`kept_inheritance`). A security label would hide all of its care,
    and would keep a patient who has left psychiatry off her new ward's list.
    """
    if stored["resourceType"] not in VISITS:
        _keep_in_meta(new, "security", (coding_of(one) for one in LABELS.values() if one in lost and one != "N"))


def is_same_content(stored: Resource, new: Resource) -> bool:
    """Return whether a new version would change nothing but what a server sets by itself."""
    ignored = {"versionId", "lastUpdated", *(() if listed(new.get("meta"), "source") else ["source"])}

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
        keep_values(resource["meta"], name, wanted)


def keep_values(parent: dict[str, Any], name: str, values: Iterable[Any]) -> None:
    """Append the values that a list lacks."""
    present = listed(parent, name)
    if missing := [one for one in values if one not in present]:
        parent[name] = present + missing


def _strictness(resource: Resource) -> int:
    """Rank a Composition's `confidentiality`: normal, restricted or unknown, and very restricted."""
    code = resource.get("confidentiality", "N")
    return 2 if code == "V" else len(marks({"confidentiality": code}))
