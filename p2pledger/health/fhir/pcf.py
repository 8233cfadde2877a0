"""Translate a FHIR R4 Consent, as profiled by IHE Privacy Consent on FHIR (PCF), into terms that the ledger can
enforce.

Every element is either understood or refused by name. Nothing is ignored, narrowed or widened. If an element needed for
informed consent is missing, the code is E_CONSENT_INCOMPLETE; if the chain cannot enforce one, it is E_UNENFORCEABLE.
The result still uses FHIR references and codes, not handles.

The *base* is the Consent's top-level provision, which either permits or denies.

- PCF's advanced consents nest a permission inside a permitting base. On the chain, exceptions always have the opposite
  type to the base, so this is translated to an equivalent denying base with both permissions as exceptions.
- PCF's labels are N (normal), R (restricted) and the reasons for R. On the chain a record is normal if it has no
  sensitive label, and R covers all sensitive labels. So "normal" can be neither denied nor left out of a permission.
- TREAT does not imply ETREAT, BTG or CLINTRL, although they are below it in HL7's tree.
- Dates without a time zone are UTC. A period includes its last day, month or year.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Literal

from p2pledger.health.fhir.clinical_dates import MONTH_FIRST, MONTH_LAST
from p2pledger.health.fhir.compartments import ResourceClass, only_class_of
from p2pledger.health.fhir.dates import civil, instants
from p2pledger.health.fhir.sensitivity import LABELS, SENSITIVE, Label, excluded, within
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.json_text import read_json
from p2pledger.primitives.text import text_of

BYTES_MAX = 256 * 1024
FOREVER_MS = 253_402_300_800_000
"""The start of the year 10000, which is later than every FHIR date."""
_POLICY = "https://profiles.ihe.net/ITI/PCF/Policy-"
_POLICIES = ("deny", "basic-normal", "all-normal", "break-glass-only")
_ACT_REASON = "http://terminology.hl7.org/CodeSystem/v3-ActReason"
_ACT_CODE = "http://terminology.hl7.org/CodeSystem/v3-ActCode"
_CONFIDENTIALITY = "http://terminology.hl7.org/CodeSystem/v3-Confidentiality"
_PARTICIPATION = "http://terminology.hl7.org/CodeSystem/v3-ParticipationType"
_SCOPE = "http://terminology.hl7.org/CodeSystem/consentscope"
_RESOURCE_TYPES = "http://hl7.org/fhir/resource-types"
_KNOWN = frozenset(
    {"resourceType", "id", "meta", "text", "language", "identifier", "scope", "status", "category", "patient"}
    | {"dateTime", "performer", "organization", "sourceAttachment", "sourceReference", "policy", "provision"}
)
_READ = frozenset({"type", "period", "actor", "securityLabel", "purpose", "class", "data", "dataPeriod", "provision"})
_RECIPIENTS = ("IRCP", "PRCP")
_ACTOR_KINDS = {"Practitioner": "person", "Organization": "organisation", "Group": "group"}
_BTG_AND_ANCESTORS = {"TREAT", "ETREAT", "BTG"}
"""BTG and its ancestors in HL7's tree. Denying any of them also forbids breaking the glass."""


@dataclass(frozen=True, slots=True)
class NamedReference:
    """A reference in the consent, with the element in which it appears."""

    kind: str
    """For an actor: `person`, `organisation` or `group`. For data: `record`, `author` or `encounter`."""
    reference: str
    element: str


@dataclass(frozen=True, slots=True)
class Provision:
    """The actors, purposes and records of a provision, in FHIR terms. An empty or None field sets no limit."""

    actors: tuple[NamedReference, ...] = ()
    purposes: tuple[str, ...] = ()
    """Codes from v3-ActReason. Whether the ledger knows them is checked later."""
    labels: tuple[Label, ...] | None = None
    """Sensitive labels. In a permission, these are covered in addition to normal records."""
    classes: tuple[ResourceClass, ...] | None = None
    months: tuple[int, int] | None = None
    data: tuple[NamedReference, ...] = ()


@dataclass(frozen=True, slots=True)
class PcfConsent:
    """A parsed Consent resource, ready for its references to be replaced by handles."""

    name: str | None
    """The id or identifier that all versions of the resource share."""
    patient: str
    performer: str
    base: Literal["permit", "deny"]
    whole: Provision
    exceptions: tuple[Provision, ...]
    """The provisions that deny within a permitting consent, or permit within a denying one."""
    btg: Literal["policy", "named", "never"]
    btg_actors: tuple[NamedReference, ...]
    valid_from_ms: int
    valid_to_ms: int
    """End of the validity period, exclusive."""
    default_policy: str | None
    """Which of IHE PCF's four default policies the Consent names in `policy`, if any."""
    is_dissent: bool = False
    """Whether the document's own base denies. `base` can also deny in order to list several permissions."""

    @property
    def is_own(self) -> bool:
        """Whether the patient gave the consent personally, rather than through a proxy."""
        return self.performer == self.patient


def read_consent(data: bytes) -> PcfConsent:
    """Parse a Consent resource from JSON.

    Raises InvalidInput if it is not a Consent, and Rejected with E_CONSENT_INCOMPLETE or E_UNENFORCEABLE, naming the
    element.
    """
    resource = _resource(data)
    _require_plain({name: value for name, value in resource.items() if name not in ("text", "meta")}, "Consent")
    _require_complete(resource)
    _require_known(resource, _KNOWN, "Consent")
    _require_meaning(resource)
    performers = _listed(resource, "performer", "Consent")
    if len(performers) != 1:
        raise _unenforceable(
            "Consent.performer", f"there are {len(performers)} performers, but a consent needs exactly one"
        )
    provision, element = resource["provision"], "Consent.provision"
    base = provision["type"]
    whole = _provision(provision, element)
    start, end = _period(provision.get("period"), f"{element}.period")
    given_ms, _ = instants(resource["dateTime"], "Consent.dateTime")
    read = PcfConsent(
        name=_name(resource),
        patient=_reference(resource["patient"], "Consent.patient"),
        performer=_reference(performers[0], "Consent.performer[0]"),
        base=base,
        whole=whole,
        exceptions=(),
        btg="policy",
        btg_actors=(),
        valid_from_ms=given_ms if start is None else start,
        valid_to_ms=FOREVER_MS if end is None else end,
        default_policy=_default_policy(resource["policy"]),
        is_dissent=base == "deny",
    )
    nested = [
        (one, f"{element}.provision[{number}]") for number, one in enumerate(_listed(provision, "provision", element))
    ]
    return _with_permit(read, nested) if base == "permit" else _with_deny(read, nested)


@dataclass(frozen=True, slots=True)
class EndedConsent:
    """A Consent that its author has ended."""

    name: str
    patient: str
    reason: Literal["withdrawn", "error"]


def read_ended(data: bytes) -> EndedConsent | None:
    """Parse a Consent whose status is `inactive`, `rejected` or `entered-in-error`. Return None for other statuses.

    Raises InvalidInput if it is not a Consent, and Rejected(E_CONSENT_INCOMPLETE) if it has neither an id nor an
    identifier.
    """
    resource = _resource(data)
    if resource.get("status") not in ("inactive", "rejected", "entered-in-error"):
        return None
    name = _name(resource)
    if name is None:
        raise _incomplete("Consent.id")
    reason: Literal["withdrawn", "error"] = "error" if resource["status"] == "entered-in-error" else "withdrawn"
    return EndedConsent(name, _reference(resource.get("patient"), "Consent.patient"), reason)


# A consent as a whole


def _resource(data: bytes) -> dict[str, Any]:
    if len(data) > BYTES_MAX:
        raise InvalidInput(f"the Consent has {len(data)} bytes, the limit is {BYTES_MAX}")
    resource = read_json(text_of(data, "the consent", BYTES_MAX), "a Consent")
    kind = resource.get("resourceType") if isinstance(resource, dict) else type(resource).__name__
    if kind != "Consent":
        raise InvalidInput(f"expected a Consent, but found {kind!r}")
    assert isinstance(resource, dict)
    return resource


def _name(resource: Mapping[str, Any]) -> str | None:
    """Return a name such as `Consent/7`, or the first identifier if the resource has no id."""
    own, identifiers = resource.get("id"), resource.get("identifier")
    if isinstance(own, str):
        return f"Consent/{own}"
    first = identifiers[0] if isinstance(identifiers, list) and identifiers else None
    value = first.get("value") if isinstance(first, dict) else None
    return f"{first.get('system')}|{value}" if isinstance(first, dict) and isinstance(value, str) else None


def _require_plain(value: object, where: str) -> None:
    """Refuse empty values, which would be read as "no limit", and extensions, which could change the meaning."""
    if value is None or value in ("", [], {}):
        raise Rejected(Code.E_CONSENT_INCOMPLETE, f"{where} is empty: fill it in or leave it out")
    if isinstance(value, list):
        for number, item in enumerate(value):
            _require_plain(item, f"{where}[{number}]")
    if isinstance(value, dict):
        for name, member in value.items():
            if name in ("extension", "modifierExtension") or name.startswith("_"):
                raise _unenforceable(f"{where}.{name}", "the ledger cannot enforce this element")
            _require_plain(member, f"{where}.{name}")


def _require_complete(resource: Mapping[str, Any]) -> None:
    """Check that the consent says who gave it, when, to whom, under which policy and document, and its type."""
    for name in ("status", "scope", "category", "patient", "dateTime", "performer", "organization"):
        if not resource.get(name):
            raise _incomplete(f"Consent.{name}")
    if not resource.get("sourceReference") and not resource.get("sourceAttachment"):
        raise _incomplete("Consent.source[x]")
    policies = resource.get("policy")
    if not isinstance(policies, list) or not all(isinstance(one, dict) and one.get("uri") for one in policies):
        raise _incomplete("Consent.policy.uri")
    provision = resource.get("provision")
    if not isinstance(provision, dict) or provision.get("type") not in ("permit", "deny"):
        raise _incomplete("Consent.provision.type")
    if provision["type"] == "permit" and not provision.get("purpose"):
        raise _incomplete("Consent.provision.purpose")


def _require_known(element: Mapping[str, Any], known: frozenset[str], where: str) -> None:
    for name in element:
        if name not in known:
            raise _unenforceable(f"{where}.{name}", "the ledger cannot enforce this element")


def _require_meaning(resource: Mapping[str, Any]) -> None:
    if resource["status"] != "active":
        raise _unenforceable(
            "Consent.status", f"it is {resource['status']!r}, but only an active consent can be granted"
        )
    if (_SCOPE, "patient-privacy") not in set(_codings(resource["scope"], "Consent.scope")):
        raise _unenforceable("Consent.scope", "only the scope patient-privacy is supported")


def _default_policy(policies: Sequence[Mapping[str, Any]]) -> str | None:
    if len(policies) != 1:
        raise _unenforceable("Consent.policy", f"there are {len(policies)} policies, but a consent needs exactly one")
    uri = policies[0]["uri"]
    if not isinstance(uri, str) or not uri.startswith(_POLICY):
        return None
    if uri.removeprefix(_POLICY) not in _POLICIES:
        raise _unenforceable("Consent.policy[0].uri", f"{uri} is not one of PCF's policies")
    return uri.removeprefix(_POLICY)


def _with_permit(read: PcfConsent, nested: Sequence[tuple[dict[str, Any], str]]) -> PcfConsent:
    """Apply the nested provisions to a permitting base. They either all deny or all permit more."""
    element = "Consent.provision"
    if "BTG" in read.whole.purposes:
        raise _unenforceable(f"{element}.purpose", "BTG cannot be a purpose of the base; put it in a nested provision")
    denied: list[Provision] = []
    permitted: list[Provision] = []
    for one, where in nested:
        provision = _exception(one, where)
        if provision.purposes == ("BTG",):
            read = _with_break_glass(read, one["type"], provision, where)
        elif one["type"] == "deny":
            denied.append(_denial(provision, where))
        else:
            permitted.append(_nested_permission(read.whole, provision, where))
    _require_normal(element, read.whole)
    if not permitted:
        return replace(read, whole=_sensitive_only(read.whole), exceptions=tuple(denied))
    if denied:
        raise _unenforceable(
            f"{element}.provision", "a top-level 'permit' cannot have both nested permissions and nested denials"
        )
    every = tuple(_sensitive_only(one) for one in (read.whole, *permitted))
    return replace(read, base="deny", whole=Provision(purposes=read.whole.purposes), exceptions=every)


def _with_deny(read: PcfConsent, nested: Sequence[tuple[dict[str, Any], str]]) -> PcfConsent:
    """Apply the nested permissions to a denying base. Denying treatment also forbids breaking the glass by default."""
    element = "Consent.provision"
    if read.whole != Provision(purposes=read.whole.purposes):
        raise _unenforceable(element, "a top-level provision of type 'deny' can be limited only by purposes")
    if read.whole.purposes == ("BTG",):
        raise _unenforceable(
            f"{element}.purpose",
            "a top-level provision of type 'deny' cannot have BTG (break the glass) as its only purpose",
        )
    is_forbidden = not read.whole.purposes or not _BTG_AND_ANCESTORS.isdisjoint(read.whole.purposes)
    read = replace(
        read,
        btg="never" if is_forbidden else "policy",
        whole=replace(read.whole, purposes=tuple(one for one in read.whole.purposes if one != "BTG")),
    )
    permitted = []
    for one, where in nested:
        provision = _exception(one, where)
        if one["type"] == "deny":
            raise _unenforceable(f"{where}.type", "a denial cannot be nested in a denial")
        if provision.purposes == ("BTG",):
            read = _with_break_glass(read, "permit", provision, where)
            continue
        _require_normal(where, provision)
        if not provision.purposes and not read.whole.purposes:
            raise _incomplete(f"{where}.purpose")
        permitted.append(_sensitive_only(provision))
    return replace(read, exceptions=tuple(permitted))


def _with_break_glass(read: PcfConsent, kind: str, provision: Provision, where: str) -> PcfConsent:
    """Apply a BTG provision, which limits breaking the glass to some actors or forbids it."""
    everything = {*SENSITIVE, "R"}
    limited = replace(provision, actors=(), purposes=(), labels=None) != Provision()
    if limited or (provision.labels is not None and not everything <= set(provision.labels)):
        raise _unenforceable(where, "breaking the glass can be limited to actors, but not to parts of the chart")
    if kind == "permit":
        return replace(read, btg="named" if provision.actors else "policy", btg_actors=provision.actors)
    if provision.actors or provision.labels is not None:
        raise _unenforceable(where, "breaking the glass can be denied only entirely, not for some actors or labels")
    return replace(read, btg="never")


# Exceptions


def _exception(one: Mapping[str, Any], where: str) -> Provision:
    if one.get("type") not in ("permit", "deny"):
        raise _incomplete(f"{where}.type")
    for name in ("provision", "period"):
        if one.get(name):
            raise _unenforceable(f"{where}.{name}", "a nested provision cannot have its own period or provisions")
    provision = _provision(one, where)
    if "BTG" in provision.purposes and provision.purposes != ("BTG",):
        raise _unenforceable(f"{where}.purpose", "BTG cannot be combined with other purposes in one provision")
    return provision


def _denial(provision: Provision, where: str) -> Provision:
    if provision.labels is not None and "N" in provision.labels:
        raise _unenforceable(f"{where}.securityLabel", "normal records cannot be denied by their label")
    if provision == Provision():
        raise _unenforceable(where, "it denies everything that the base permits")
    return provision


def _nested_permission(whole: Provision, provision: Provision, where: str) -> Provision:
    """Combine a nested permission with its permitting base: the same scope, with more labels for some actors."""
    if whole.labels is None or provision.labels is None:
        raise _unenforceable(where, "a nested permission extends the base's labels, so both must have a securityLabel")
    if replace(provision, actors=(), labels=None) != Provision() or "N" not in whole.labels or whole.actors:
        raise _unenforceable(
            where,
            "a nested permission may name only actors and labels, and its base must permit normal records to everybody",
        )
    return replace(whole, actors=provision.actors, labels=tuple(sorted({*whole.labels, *provision.labels})))


def _require_normal(where: str, provision: Provision) -> None:
    if provision.labels is not None and "N" not in provision.labels:
        raise _unenforceable(
            f"{where}.securityLabel", "a permission for sensitive records must also include the label N"
        )


def _sensitive_only(provision: Provision) -> Provision:
    labels = provision.labels
    return provision if labels is None else replace(provision, labels=tuple(one for one in labels if one != "N"))


# One provision, element by element


def _provision(one: Mapping[str, Any], where: str) -> Provision:
    _require_known(one, _READ, where)
    reach = excluded if one.get("type") == "deny" else within
    labels = [reach(_label(*found)) for found in _items(one, "securityLabel", where)]
    classes = [_class(*found) for found in _items(one, "class", where)]
    return Provision(
        actors=tuple(_actor(*found) for found in _items(one, "actor", where)),
        purposes=tuple(_code(*found, {_ACT_REASON}) for found in _items(one, "purpose", where)),
        labels=tuple(sorted({label for some in labels for label in some})) if labels else None,
        classes=tuple(sorted(set(classes))) if classes else None,
        months=_months(one.get("dataPeriod"), f"{where}.dataPeriod"),
        data=tuple(_datum(*found) for found in _items(one, "data", where)),
    )


def _items(one: Mapping[str, Any], name: str, where: str) -> Iterator[tuple[dict[str, Any], str]]:
    for number, item in enumerate(_listed(one, name, where)):
        yield item, f"{where}.{name}[{number}]"


def _listed(one: Mapping[str, Any], name: str, where: str) -> list[dict[str, Any]]:
    items = one.get(name, [])
    if not isinstance(items, list) or not all(isinstance(item, dict) for item in items):
        raise InvalidInput(f"{where}.{name} is not a list of objects")
    return items


def _actor(item: Mapping[str, Any], where: str) -> NamedReference:
    _require_known(item, frozenset({"role", "reference"}), where)
    roles = list(_codings(item.get("role"), f"{where}.role"))
    if not roles or any(role not in [(_PARTICIPATION, code) for code in _RECIPIENTS] for role in roles):
        raise _unenforceable(f"{where}.role", "only recipients of records (IRCP, PRCP) can be actors")
    reference = _reference(item.get("reference"), f"{where}.reference")
    kind = _ACTOR_KINDS.get(reference.split("/")[0])
    if kind is None:
        raise _unenforceable(f"{where}.reference", f"{reference} is not a Practitioner, Organization or Group")
    return NamedReference(kind, reference, f"{where}.reference")


def _label(item: Mapping[str, Any], where: str) -> Label:
    code = _code(item, where, {_CONFIDENTIALITY, _ACT_CODE})
    is_general = code in ("N", "R")
    if code not in LABELS or is_general != (item.get("system") == _CONFIDENTIALITY):
        raise _unenforceable(where, f"{code!r} is not a supported security label in this code system")
    return LABELS[code]


def _class(item: Mapping[str, Any], where: str) -> ResourceClass:
    code = _code(item, where, {_RESOURCE_TYPES})
    found = only_class_of(code)
    if found is None:
        raise _unenforceable(where, f"consents cannot single out the type {code!r}, which is not a class of its own")
    return found


def _datum(item: Mapping[str, Any], where: str) -> NamedReference:
    _require_known(item, frozenset({"meaning", "reference"}), where)
    meaning, reference = item.get("meaning"), _reference(item.get("reference"), f"{where}.reference")
    match meaning, reference.split("/")[0]:
        case "instance", _:
            kind = "record"
        case "authoredby", "Practitioner" | "Organization":
            kind = "author"
        case "related", "Encounter":
            kind = "encounter"
        case _:
            raise _unenforceable(where, f"records cannot be selected by the meaning {meaning!r} with {reference}")
    return NamedReference(kind, reference, f"{where}.reference")


def _reference(item: object, where: str) -> str:
    reference = item.get("reference") if isinstance(item, dict) else None
    if not isinstance(reference, str) or not re.fullmatch(r"[A-Z][A-Za-z]+/[A-Za-z0-9.\-]{1,64}", reference):
        raise _unenforceable(where, "it is not a reference of the form Type/id")
    return reference


def _code(item: Mapping[str, Any], where: str, systems: set[str]) -> str:
    system, code = item.get("system"), item.get("code")
    if not isinstance(system, str) or system not in systems or not isinstance(code, str):
        raise _unenforceable(where, f"code {code!r} of {system!r} is not known")
    return code


def _codings(concept: object, where: str) -> Iterator[tuple[str, str]]:
    codings = concept.get("coding") if isinstance(concept, dict) else None
    if not isinstance(codings, list):
        raise InvalidInput(f"{where} has no coding")
    for coding in codings:
        if not isinstance(coding, dict):
            raise InvalidInput(f"{where} has a coding that is not an object")
        yield str(coding.get("system")), str(coding.get("code"))


# Time


def _period(period: object, where: str) -> tuple[int | None, int | None]:
    """Return the start and the exclusive end of a Period. An open side is None."""
    if period is None:
        return None, None
    if not isinstance(period, dict) or not period:
        raise InvalidInput(f"{where} is not a Period")
    _require_known(period, frozenset({"start", "end"}), where)
    start = instants(period["start"], f"{where}.start")[0] if "start" in period else None
    end = instants(period["end"], f"{where}.end")[1] if "end" in period else None
    if start is not None and end is not None and end <= start:
        raise InvalidInput(f"{where} ends before it begins")
    return start, end


def _months(period: object, where: str) -> tuple[int, int] | None:
    """Convert a Period to whole months, the precision of record dates on the chain. An open side is unlimited."""
    first, after = _period(period, where)
    if period is None:
        return None
    bounds = [None if at is None else (*civil(at // DAY_MS), at % DAY_MS) for at in (first, after)]
    if any(bound is not None and bound[2:] != (1, 0) for bound in bounds):
        raise _unenforceable(where, "the ledger dates records by month, so the period must consist of whole months")
    start, end = (None if bound is None else bound[0] * 12 + bound[1] - 1 for bound in bounds)
    months = (
        MONTH_FIRST if start is None else max(MONTH_FIRST, _month(start)),
        MONTH_LAST if end is None else min(MONTH_LAST, _month(end - 1)),
    )
    if months[0] > months[1]:
        raise _unenforceable(where, "the period lies outside the years 1900 to 2999")
    return months


def _month(count: int) -> int:
    """Convert a number of months since the year 0 to the form 202611."""
    return count // 12 * 100 + count % 12 + 1


def _incomplete(element: str) -> Rejected:
    return Rejected(Code.E_CONSENT_INCOMPLETE, f"{element} is missing")


def _unenforceable(element: str, why: str) -> Rejected:
    return Rejected(Code.E_UNENFORCEABLE, f"{element}: {why}")
