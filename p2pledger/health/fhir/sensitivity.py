"""Translate the security labels that a source has put on a resource into the sensitivity labels of a record.

The codes and their hierarchy are those of HL7's value set InformationSensitivityPolicy (v3-ActCode; HL7 terminology,
CC0-1.0). A source can mark a record in `meta.security` (its own, a contained resource's or the enclosing Bundle's), in
`securityLabel`, in `Composition.confidentiality`, or with such a code anywhere else. An unknown mark makes the record
restricted, so that it is never treated as normal just because we did not understand its mark. A hospital
can say what its own marks mean (`Tags`), but not change the meaning of those that we know.
"""

from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from typing import Any, Literal, TypeAlias, get_args

from p2pledger.health.fhir.code_systems import SNOMED, canonical, readings
from p2pledger.health.fhir.resources import objects_in

Label: TypeAlias = Literal[
    "N", "R",
    "ETH", "ETHUD", "OPIOIDUD", "PSY", "SDV", "HIV", "SEX",
    "BH", "COGN", "DVD", "EMOTDIS", "GDIS", "GENDER", "MH", "MST", "PREGNANT", "PSYTHPN", "SCA", "SPI", "STD", "SUD",
    "VIO",
]  # fmt: skip
"""A sensitivity label. `N` is normal. Every sensitive record has `R`, plus the labels for the known reasons.

A consent's exception can hold only 32 labels, so only HL7's health-related codes have a label of their own.
"""
LABELS: Mapping[str, Label] = {label: label for label in get_args(Label)}
SENSITIVE: frozenset[str] = frozenset(LABELS) - {"N", "R"}
FIRST: frozenset[str] = frozenset({"R", "ETH", "ETHUD", "OPIOIDUD", "PSY", "SDV", "HIV", "SEX"})
"""The security labels that release 0.1.0 knew. Consents and files from that release use no other labels."""
_OTHER_CODES: Mapping[str, Label] = {
    "SICKLE": "SCA",
    **dict.fromkeys(("TBOO", "IDS", "DEMO", "DOB", "LIVARG", "MARST", "PATLOC", "RACE", "REL"), "R"),
    **dict.fromkeys(
        ("B", "EMPL", "LOCIS", "SSP", "ADOL", "CEL", "VIP", "DIA", "DRGIS", "EMP", "PDS", "PHY", "PRS"), "R"
    ),
}
CODES: Mapping[str, Label] = {label: label for label in get_args(Label) if label not in ("N", "R")} | {**_OTHER_CODES}
"""The security label for each code in HL7's value set InformationSensitivityPolicy."""

_CHILDREN: Mapping[Label, tuple[Label, ...]] = {
    "SPI": ("BH", "MH", "PSY", "PSYTHPN", "SUD"),
    "BH": ("COGN", "DVD", "EMOTDIS"),
    "SUD": ("ETHUD", "OPIOIDUD"),
}
_EXCLUDED_TOO: Mapping[Label, Label] = {"ETH": "SUD", "SUD": "ETH", "MH": "PSY"}
"""Siblings in HL7's tree: a patient who excludes the key also means to exclude the value."""
_IMPLIES: Mapping[Label, tuple[Label, ...]] = {
    "SUD": ("ETH",),
    **dict.fromkeys(("MH", "PSYTHPN", "BH", "COGN", "DVD", "EMOTDIS"), ("PSY",)),
    "SPI": ("ETH", "PSY"),
    **dict.fromkeys(("MST", "VIO"), ("SDV",)),
    **dict.fromkeys(("STD", "PREGNANT", "GENDER"), ("SEX",)),
}
"""The labels of release 0.1.0 that each newer label implies.

A patient who excluded psychiatry back then did not mean to disclose psychotherapy notes.
"""
IMPLIED: tuple[str, ...] = tuple(sorted({one.lower() for labels in _IMPLIES.values() for one in labels} | {"r"}))
"""The labels that other labels can imply, in the lower-case form that `by_reason` uses."""
UNRESOLVED = "UNRESOLVED"
"""The label of a record that could have any label. No consent lists it, so only a consent for all labels covers it."""
_LABELS_MAX = 16
"""The most labels that a record's leaf can hold."""


def within(label: Label) -> tuple[Label, ...]:
    """Return the label and its descendants in HL7's tree, sorted. For `R`, that is every sensitive label."""
    if label == "R":
        return tuple(sorted(one for one in LABELS.values() if one != "N"))
    found: list[Label] = [label]
    for one in found:  # The list grows while we iterate over it.
        found += _CHILDREN.get(one, ())
    return tuple(sorted(found))


def excluded(label: Label) -> tuple[Label, ...]:
    """Return, sorted, all labels that a patient means to exclude by excluding this one."""
    found = set(within(label))
    for one in tuple(found):
        if one in _EXCLUDED_TOO:
            found.update(within(_EXCLUDED_TOO[one]))
    return tuple(sorted(found))


def restricted(found: Iterable[Label]) -> tuple[Label, ...]:
    """Complete and sort the labels that were found on a record: `N` if there are none, else add `R` and implied labels.

    If there are more than a record's Merkle leaf can hold, the labels that most consents name are kept.
    """
    sensitive = set(found) - {"N"}
    if not sensitive:
        return ("N",)
    for label in tuple(sensitive):
        sensitive.update(_IMPLIES.get(label, ()))
    ranked: list[Label] = sorted({*sensitive, "R"}, key=lambda label: (label not in FIRST, label))
    return tuple(sorted(ranked[:_LABELS_MAX]))


def by_reason(found: Iterable[Label]) -> tuple[str, ...]:
    """Return the labels like `restricted`, but write those that are only implied by others in lower case.

    For example, `PSYTHPN psy r` means that the record has psychotherapy notes and nothing else that is sensitive.
    """
    own, labels = set(found), restricted(found)
    if len(labels) == _LABELS_MAX:  # The list may have been truncated, so some reasons could be missing.
        return labels
    return tuple(sorted(label if label in own or label == "N" else label.lower() for label in labels))


def covers(known: Container[str], today: Iterable[str]) -> bool:
    """Return whether a record's existing labels, `known`, protect it at least as well as the labels `today` would."""
    return all(label in known or label.upper() in known for label in today if label != "N")


def plain(labels: Iterable[str]) -> tuple[Label, ...]:
    """Return the labels that a record has in its own right, without the implied lower-case ones."""
    return tuple(LABELS[label] for label in labels if label in LABELS)


# Marks

_CONFIDENTIALITY = "http://terminology.hl7.org/CodeSystem/v3-Confidentiality"
_ACT_CODE = "http://terminology.hl7.org/CodeSystem/v3-ActCode"
_ACT_REASON = "http://terminology.hl7.org/CodeSystem/v3-ActReason"
_OBSERVATION_VALUE = "http://terminology.hl7.org/CodeSystem/v3-ObservationValue"
_NORMAL = frozenset({"U", "L", "M", "N", "n", "normal", "Normal", "NORMAL"})
_SWISS_LEVELS: Mapping[str, tuple[Label, ...]] = {
    **dict.fromkeys(("17621005", "1051000195109"), ("N",)),
    **dict.fromkeys(("263856008", "1131000195104", "1141000195107"), ("R",)),
}
"""Normal, restricted and secret in the Swiss electronic patient record, which takes them from SNOMED CT."""
_MARKED = frozenset({"security", "securityLabel"})
_LAWS: Mapping[str, tuple[Label, ...]] = {
    "42CFRPart2": ("SUD",),
    "HIPAAPsyNotes": ("PSYTHPN",),
    "Title38Section7332": ("SUD", "HIV", "SCA"),
}
"""The v3-ActUSPrivacyLaw codes that reveal what kind of data they protect."""
_ABOUT_QUALITY = frozenset(
    {"ABSTRED", "AGGRED", "ANONYED", "MAPPED", "MASKED", "PSEUDED", "REDACTED", "SUBSETTED", "SYNTAC", "TRSLT"}
    | {"VERSIONED", "CRYTOHASH", "DIGSIG", "HRELIABLE", "RELIABLE", "UNCERTREL", "UNRELIABLE", "CLINAST", "DEVAST"}
    | {"HCPAST", "PACQAST", "PATAST", "PAYAST", "PROAST", "SDMAST", "CLINRPT", "DEVRPT", "HCPRPT", "PACQRPT", "PATRPT"}
    | {"PAYRPT", "PRORPT", "SDMRPT"}
)
"""Security labels that describe a record's provenance or reliability, not who may see it."""


def coding_of(label: Label) -> Mapping[str, str]:
    """Return the FHIR Coding with which a source would mark a record with this label."""
    return {"system": _CONFIDENTIALITY if label in ("N", "R") else _ACT_CODE, "code": label}


Tags: TypeAlias = Callable[[str, str], tuple[Label, ...] | None]
"""Returns the labels that a hospital has given to the system and code of a mark, or None."""


def _no_tags(system: str, code: str) -> None:
    return None


def marks(value: Any, tags: Tags = _no_tags) -> set[Label]:
    """Return the sensitive labels that the source has put on a resource, at any depth. Empty for a normal one."""
    return _add_marks(set(), value, tags, with_codes=True)


def has_security_label(value: Any, tags: Tags = _no_tags) -> bool:
    """Return whether `marks` finds a label in a security element, rather than a sensitivity code used as content."""
    return bool(_add_marks(set(), value, tags, with_codes=False))


def explicit_marks(value: Any) -> dict[tuple[str, str], Mapping[str, Any]]:
    """Return the codings that mark a resource as sensitive at any depth, by system and code. A mark in words is an `R`.

    A sensitivity code counts in a tag or an extension. Anywhere else, it is the record's content.
    """
    found = [*_security_labels(value)]
    for one, element in objects_in(value):
        if element in ("tag", "extension"):
            found += (inner for inner, _ in objects_in(one) if _is_coded(inner) and _coded(inner))
    codings = (one if _is_coded(one) else coding_of("R") for one in found if _mark(one, _no_tags))
    return {(str(_system(one)), one["code"]): one for one in codings}


def has_only_unknown_labels(resource: Mapping[str, Any], tags: Tags = _no_tags) -> bool:
    """Return whether a resource counts as restricted only because its security labels are not understood."""
    restricting = [one for one in _security_labels(resource) if _mark(one, tags)]
    is_any_understood = any(is_understood(one, tags) for one in restricting)
    return bool(restricting) and not is_any_understood and marks(resource, tags) == {"R"}


def unknown_marks(value: Any, tags: Tags) -> Iterator[tuple[str, str, str]]:
    """Yield the system, code and display name of each security label that neither we nor the hospital know."""
    for coding in _security_labels(value):
        if _is_coded(coding) and coding["code"].strip() and not is_understood(coding, tags):
            yield str(coding.get("system") or ""), coding["code"], str(coding.get("display") or "")


def is_understood(coding: Any, tags: Tags) -> bool:
    """Return whether we or the hospital know what a security label means."""
    return _is_coded(coding) and (_standard(coding) is not None or _tagged(coding, tags) is not None)


def _security_labels(value: Any) -> Iterator[Any]:
    for one, element in objects_in(value):
        yield from _each(one.get("security") if element == "meta" else None)
        yield from _each(one.get("securityLabel"))
        if "confidentiality" in one:
            yield {"system": _CONFIDENTIALITY, "code": one["confidentiality"]}


def _add_marks(found: set[Label], value: Any, tags: Tags, with_codes: bool) -> set[Label]:
    """Add a value's labels to `found`, and return that. This visits every element of every record."""
    if isinstance(value, dict):
        if with_codes and "code" in value and isinstance(value["code"], str):
            found.update(_coded(value))
        if "meta" in value and isinstance(meta := value["meta"], dict) and "security" in meta:
            found.update(*(_mark(one, tags) for one in _each(_reasons(meta["security"], tags))))
        if "securityLabel" in value:
            found.update(*(_mark(one, tags) for one in _each(_reasons(value["securityLabel"], tags))))
        if "confidentiality" in value:
            found.update(_mark({"system": _CONFIDENTIALITY, "code": value["confidentiality"]}, tags))
        for name, member in value.items():
            if type(member) is not str:
                _add_marks(found, _reasons(member, tags) if name in _MARKED else member, tags, with_codes)
    elif isinstance(value, list):
        for item in value:
            _add_marks(found, item, tags, with_codes)
    return found


def _reasons(marks: Any, tags: Tags) -> Any:
    """Drop an `R` that appears next to a reason, since the source then means "restricted for that reason"."""
    codings = list(_each(marks))
    has_reasons = any(label != "R" for coding in codings for label in _mark(coding, tags))
    return [coding for coding in codings if not _is_restricted(coding)] if has_reasons else marks


def _is_restricted(coding: Any) -> bool:
    return isinstance(coding, dict) and coding.get("code") == "R" and _system(coding) == _CONFIDENTIALITY


def _system(coding: Mapping[str, Any]) -> Any:
    system = coding.get("system")
    return canonical(system) if system and isinstance(system, str) else system


def _each(value: Any) -> Iterator[Any]:
    """Yield the codings of a mark, which may be a Coding, a CodeableConcept or a list of them."""
    for item in value if isinstance(value, list) else () if value is None else (value,):
        codings = item.get("coding") if isinstance(item, dict) else None
        yield from codings if isinstance(codings, list) and codings else (item,)


def _coded(coding: Mapping[str, Any]) -> tuple[Label, ...]:
    """Return the labels for a coding outside the security elements: none, unless it is a sensitivity code."""
    system, code = _system(coding), coding["code"]
    if system == _ACT_CODE and code in CODES:
        return (CODES[code],)
    return ("R",) if system == _CONFIDENTIALITY and code not in _NORMAL else ()


def _mark(coding: Any, tags: Tags) -> tuple[Label, ...]:
    if not _is_coded(coding):
        return ("R",)
    if (labels := _standard(coding)) is None and (labels := _tagged(coding, tags)) is None:
        return ("R",)
    return tuple(label for label in labels if label != "N")


def _is_coded(coding: Any) -> bool:
    return isinstance(coding, dict) and isinstance(coding.get("code"), str)


def _tagged(coding: Mapping[str, Any], tags: Tags) -> tuple[Label, ...] | None:
    """Return what a mark that HL7 does not define means: to the hospital, or else in a national profile."""
    system, code = str(coding.get("system") or ""), str(coding.get("code"))
    return tags(system, code) or (_SWISS_LEVELS.get(code) if (SNOMED, code) in readings(system, code) else None)


def _standard(coding: Mapping[str, Any]) -> tuple[Label, ...] | None:
    """Return the labels for a mark that HL7 defines and we understand, or else None."""
    system, code = _system(coding), coding["code"]
    is_harmless = (
        (system == _CONFIDENTIALITY and code in _NORMAL)
        or (system == _OBSERVATION_VALUE and code in _ABOUT_QUALITY)
        or (system == _ACT_REASON and code == "HTEST")
    )
    if is_harmless:
        return ()
    if system == _CONFIDENTIALITY:
        return ("R",)
    return (*_LAWS.get(code, ()), *((CODES[code],) if code in CODES else ())) or None
