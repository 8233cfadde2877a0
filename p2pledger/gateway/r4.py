"""Define the FHIR interface of each mode, as one table that drives routing, validation and the CapabilityStatement."""

import json
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Literal, TypeAlias

from p2pledger import __version__
from p2pledger.gateway.search.definitions import MHD_PARAMETERS, PARAMETERS
from p2pledger.gateway.search.matching import can_evaluate
from p2pledger.health.fhir.directory_types import CORE_DIRECTORY, DIRECTORY
from p2pledger.moved import names_of

Interaction: TypeAlias = Literal[
    "read", "vread", "history-instance", "search-type", "create", "update", "patch", "delete"
]
Source: TypeAlias = Literal["chart", "directory", "ledger", "attachment"]
"""Where a type's records come from: a patient's chart, the directory, the ledger, or a document's attachment."""
BUNDLE_TYPES = ("batch", "transaction")
ALL_READS: tuple[Interaction, ...] = ("read", "vread", "history-instance", "search-type")
_WRITES: tuple[Interaction, ...] = ("create", "update", "patch")
DIRECTORY_READS = ALL_READS


@dataclass(frozen=True, slots=True)
class ResourceSupport:
    """The interactions and search parameters that one resource type supports."""

    interactions: tuple[Interaction, ...]
    parameters: Mapping[str, str]
    """The search parameters, each with its FHIR type. Filters run before the consents, and reveal no hidden record."""
    source: Source = "chart"
    has_conditional_writes: bool = False


_READ_ONLY = ("Group", "Person", "Provenance", "Schedule")
"""Chart types that cannot be written, because they link people or vouch for other records."""
MAINTAINABLE = (
    "Device", "HealthcareService", "Location", "Medication", "Organization", "Practitioner", "PractitionerRole",
    "Questionnaire", "Schedule", "Slot", "Substance",
)  # fmt: skip
"""The part of the directory that an organisation can let applications write. The rest configures other systems."""
_ADDED_UPSTREAM: Mapping[str, tuple[Interaction, ...]] = {"Provenance": ("create",), "Slot": ("update", "patch")}
"""The writes that a vault does not have. A Provenance can be added but never changed, and a slot can be booked."""
_FEDERATED = (
    "Patient", "AllergyIntolerance", "CarePlan", "CareTeam", "Claim", "Condition", "Coverage", "Device",
    "DiagnosticReport", "DocumentReference", "Encounter", "ExplanationOfBenefit", "Goal", "ImagingStudy",
    "Immunization", "MedicationAdministration", "MedicationRequest", "MedicationStatement", "Observation", "Procedure",
    "ServiceRequest",
)  # fmt: skip
"""The types that gateways of every release serve to each other. Release 0.2.0 denies a request that names any other."""
_US_CORE = frozenset({"asserted-date", "description", "discharge-disposition", "role", "death-date"})
_US_CORE |= {"race", "ethnicity", "gender-identity"}
"""Parameters that US Core adds to R4. They concern the record itself, so they are passed to a server that has them."""
_PATCH_FORMATS = ("application/json-patch+json", "application/fhir+json", "application/fhir+xml")
_MHD = "https://profiles.ihe.net/ITI/MHD"
_BULK = "http://hl7.org/fhir/uv/bulkdata"
_R4_OPERATION = "http://hl7.org/fhir/OperationDefinition"
_META = {"meta": f"{_R4_OPERATION}/Resource-meta"}
TERMINOLOGY: Mapping[str, tuple[str, ...]] = {
    "CodeSystem": ("lookup", "subsumes", "validate-code"),
    "ConceptMap": ("translate",),
    "ValueSet": ("expand", "validate-code"),
}
"""The operations that are passed to the upstream server, because they look at no patient's record."""
_OPERATIONS: Mapping[str, Mapping[str, str]] = {
    "Patient": {
        "everything": f"{_R4_OPERATION}/Patient-everything",
        "export": "urn:p2pledger:operation:patient-export",
        "accounting": "urn:p2pledger:operation:patient-accounting",
        "summary": "http://hl7.org/fhir/uv/ips/OperationDefinition/summary",
        "ihe-pix": "https://profiles.ihe.net/ITI/PIXm/OperationDefinition/IHE.PIXm.pix",
    },
    "DocumentReference": {"docref": "http://hl7.org/fhir/us/core/OperationDefinition/docref"},
    "Composition": {"document": f"{_R4_OPERATION}/Composition-document"},
    "Encounter": {"everything": f"{_R4_OPERATION}/Encounter-everything"},
    "Observation": {"lastn": f"{_R4_OPERATION}/Observation-lastn"},
    "Consent": {"draft": "urn:p2pledger:operation:consent-draft"},
}


@dataclass(frozen=True, slots=True)
class Interface:
    """Everything that the gateway serves in one mode."""

    types: Mapping[str, ResourceSupport] = field(repr=False)
    bundles: tuple[str, ...] = ("batch",)
    """The types of Bundle that clients can send."""
    operations: Mapping[str, Mapping[str, str]] = field(default_factory=lambda: _OPERATIONS)
    """The URL of each operation's definition, by type and name. Operations on the whole server have an empty type."""
    searches_across_charts: bool = False
    """Whether a search can find its patients by its filters, such as a name."""
    sort_keys: frozenset[str] | None = None
    """If given, `_sort` can only be one of these keys."""
    has_meta: bool = True
    """Whether the records of charts and of the directory have the operation `$meta`."""
    _narrowed: list[tuple[object, "Interface"]] = field(default_factory=list, init=False, repr=False, compare=False)
    """The last argument and result of `in_front_of`, cached because every search calls it."""

    def with_subscriptions(self) -> "Interface":
        """Return the interface with the Subscription type added."""
        subscription = ResourceSupport(("read", "search-type", "create", "delete"), {}, source="ledger")
        return replace(self, types={**self.types, "Subscription": subscription})

    def allowing(self, *, deletes: Collection[str], directory_writes: Collection[str]) -> "Interface":
        """Return the interface in which the first types can also be deleted, and the second ones written."""
        types = {**self.types, **{name: _with(self.types[name], *_WRITES) for name in directory_writes}}
        return replace(self, types=types | {name: _with(types[name], "delete") for name in deletes})

    @property
    def chart_types(self) -> tuple[str, ...]:
        """The types that make up a chart."""
        return tuple(name for name, one in self.types.items() if one.source == "chart")

    def without_updates(self) -> "Interface":
        """Return the interface for a chain whose protocol has no record versions. Consents can still be changed."""
        types = {
            name: replace(one, interactions=tuple(each for each in one.interactions if each not in ("update", "patch")))
            if one.source == "chart"
            else one
            for name, one in self.types.items()
        }
        return replace(self, types=types)

    def for_patients(self) -> "Interface":
        """Return the interface of a patient's own gateway, which changes no records and has no patient index."""
        types = {
            name: replace(one, interactions=ALL_READS) if one.source == "chart" else one
            for name, one in self.types.items()
        }
        known = ("everything", "export", "accounting")
        of_patients = {name: where for name, where in self.operations["Patient"].items() if name in known}
        return Interface(_without_patient_index(types), operations={**self.operations, "Patient": of_patients})

    def in_front_of(self, statement: Mapping[str, Any]) -> "Interface":
        """Return what an upstream server with this CapabilityStatement supports; everything if it lists no types."""
        if not self._narrowed or self._narrowed[0][0] is not statement:
            self._narrowed[:] = [(statement, self._narrow(statement))]
        return self._narrowed[0][1]

    def _narrow(self, statement: Mapping[str, Any]) -> "Interface":
        rest: Iterable[Mapping[str, Any]] = statement.get("rest", ())
        server = next((one for one in rest if one.get("mode") == "server"), {})
        codes = [one.get("code") for one in server.get("interaction", ())]
        listed_types, types = {one["type"]: one for one in server.get("resource", ())}, dict[str, ResourceSupport]()
        for name, one in self.types.items():
            if one.source == "ledger" or not listed_types:
                types[name] = one
            elif name in listed_types:
                types[name] = _common(one, listed_types[name], server.get("searchParam", ()))
        operations = {
            name: _offered(some, listed_types.get(name, {}), server) if name in TERMINOLOGY and listed_types else some
            for name, some in self.operations.items()
        }
        bundles = BUNDLE_TYPES if "transaction" in codes else ("batch",)
        return replace(self, types=types, bundles=bundles, operations=operations)

    def capability_statement(self, base: str, started: str, security: Mapping[str, Any]) -> bytes:
        """Return a CapabilityStatement that lists exactly what works. `security` describes how to get a token."""
        resources = [self._describe_type(name, one) for name, one in self.types.items()]
        operations = [{"name": name, "definition": at} for name, at in self.operations.get("", {}).items()]
        return json.dumps(
            {
                "resourceType": "CapabilityStatement",
                "status": "active",
                "date": started,
                "kind": "instance",
                **({"instantiates": roles} if (roles := self._standard_roles()) else {}),
                "software": {"name": "p2pledger gateway", "version": __version__},
                "implementation": {"description": "Shows what patients' consents allow, and logs it", "url": base},
                "fhirVersion": "4.0.1",
                "format": ["application/fhir+json", "json", "application/fhir+xml", "xml"],
                **(
                    {"patchFormat": _PATCH_FORMATS}
                    if any("patch" in x.interactions for x in self.types.values())
                    else {}
                ),
                "rest": [
                    {
                        "mode": "server",
                        "security": security,
                        "resource": resources,
                        **({"interaction": [{"code": kind} for kind in self.bundles]} if self.bundles else {}),
                        **({"operation": operations} if operations else {}),
                    }
                ],
            }
        ).encode()

    def _standard_roles(self) -> list[str]:
        """Return the published CapabilityStatements that the interface implements."""
        roles = [f"{_BULK}/CapabilityStatement/bulk-data"] if "Group" in self.operations else []
        if self.types.keys() >= {"Binary", "DocumentReference", "List"}:
            roles.append(f"{_MHD}/CapabilityStatement/IHE.MHD.DocumentResponder")
            if "transaction" in self.bundles and "create" in self.types["DocumentReference"].interactions:
                roles.append(f"{_MHD}/CapabilityStatement/IHE.MHD.DocumentRecipient")
        return roles

    def _describe_type(self, name: str, one: ResourceSupport) -> dict[str, Any]:
        found: dict[str, Any] = {
            "type": name,
            "profile": f"http://hl7.org/fhir/StructureDefinition/{name}",
            "interaction": [{"code": code} for code in one.interactions],
            "versioning": _versioning(one),
            **(_conditional_writes(one) if one.has_conditional_writes else {}),
        }
        if one.parameters:
            found["searchParam"] = [{"name": parameter, "type": kind} for parameter, kind in one.parameters.items()]
        has_meta = self.has_meta and one.source in ("chart", "directory")
        if operations := {**self.operations.get(name, {}), **(_META if has_meta else {})}:
            found["operation"] = [{"name": each, "definition": at} for each, at in operations.items()]
        return found


def _upstream_type(name: str) -> ResourceSupport:
    parameters = {key: one.kind for key, one in PARAMETERS[name].items()}
    if name in DIRECTORY:
        return ResourceSupport(DIRECTORY_READS, parameters, source="directory")
    return ResourceSupport(ALL_READS if name in _READ_ONLY else (*ALL_READS, *_WRITES), _with_patient(name, parameters))


def _with_upstream_writes(name: str, one: ResourceSupport) -> ResourceSupport:
    return replace(_with(one, *_ADDED_UPSTREAM.get(name, ())), has_conditional_writes=True)


def _with(one: ResourceSupport, *interactions: Interaction) -> ResourceSupport:
    return replace(one, interactions=tuple(dict.fromkeys((*one.interactions, *interactions))))


def _local_parameters(name: str) -> Mapping[str, str]:
    """Return the parameters that the gateway can evaluate itself. It does not know when a record was last updated."""
    usable = {key: one.kind for key, one in PARAMETERS[name].items() if can_evaluate(one) and key != "_lastUpdated"}
    return _with_patient(name, usable)


def _with_patient(name: str, parameters: Mapping[str, str]) -> Mapping[str, str]:
    return parameters if name == "Patient" else {**parameters, "patient": "reference"}


def _without_patient_index(types: Mapping[str, ResourceSupport]) -> Mapping[str, ResourceSupport]:
    parameters = {name: kind for name, kind in types["Patient"].parameters.items() if name != "identifier"}
    return {**types, "Patient": replace(types["Patient"], parameters=parameters)}


_BINARY = ResourceSupport(("read",), {}, source="attachment")
_LEDGER_TYPES = {
    "AuditEvent": ResourceSupport(("search-type",), _local_parameters("AuditEvent"), source="ledger"),
    "Consent": ResourceSupport(
        ("read", "search-type", "create", "update", "delete"), _local_parameters("Consent"), source="ledger"
    ),
}
_OVERLAY = {name: _upstream_type(name) for name in ("Patient", *PARAMETERS) if name not in _LEDGER_TYPES}

OVERLAY = Interface(
    {name: _with_upstream_writes(name, one) for name, one in _OVERLAY.items()}
    | {"Binary": replace(_BINARY, interactions=("read", "create")), **_LEDGER_TYPES},
    operations={
        **_OPERATIONS,
        "Patient": {**_OPERATIONS["Patient"], "export": f"{_BULK}/OperationDefinition/patient-export"},
        "Group": {"export": f"{_BULK}/OperationDefinition/group-export"},
        **{kind: {name: f"{_R4_OPERATION}/{kind}-{name}" for name in names} for kind, names in TERMINOLOGY.items()},
        "": {"export": f"{_BULK}/OperationDefinition/export"},
    },
    searches_across_charts=True,
)
"""The interface in overlay mode: R4's Patient compartment, Device, Task, Binary and the directory."""
DELETABLE = tuple(name for name in OVERLAY.chart_types if name not in ("Patient", *_READ_ONLY))
"""The types whose deletion an organisation can allow."""
VAULT = Interface(
    {
        name: ResourceSupport(
            ALL_READS if name == "Patient" else tuple(dict.fromkeys((*ALL_READS, *served.interactions))),
            _local_parameters(name),
            has_conditional_writes="identifier" in _local_parameters(name),
        )
        for name, served in _OVERLAY.items()
        if name != "Provenance" and (served.source == "chart" or name in CORE_DIRECTORY)
    }
    | {"Binary": _BINARY, **_LEDGER_TYPES},
    bundles=BUNDLE_TYPES,
)
"""The interface in vault mode, where every record is part of a chart, including organisations and practitioners.

Stored Provenance records are not served, because nothing here checks the records that they belong to. A Binary can be
created only in a transaction.
"""
SHARED_TYPES = frozenset(OVERLAY.chart_types) - {"Provenance"} | {"Consent"}
"""The types that a gateway serves to other members. A Provenance could reveal a hidden record that it describes.

Of the upstream server's Consents, only advance directives are served, and only summaries ask for them.
"""
REMOTE = Interface(
    _without_patient_index(
        {name: replace(_OVERLAY[name], interactions=("read", "search-type")) for name in _FEDERATED}
        | {"Binary": _BINARY}
    ),
    bundles=(),
    operations={
        "Patient": {"everything": _OPERATIONS["Patient"]["everything"]},
        "DocumentReference": _OPERATIONS["DocumentReference"],
    },
    sort_keys=frozenset({"_lastUpdated", "date", "code", "status"}),
    has_meta=False,
)
"""The interface to another member's records, below `/at/NAME`. Release 0.2.0 silently ignores other sort keys."""


def _versioning(one: ResourceSupport) -> str:
    if one.source in ("ledger", "attachment"):
        return "no-version"
    return "versioned-update" if "update" in one.interactions else "versioned"


def _conditional_writes(one: ResourceSupport) -> dict[str, object]:
    stated = {"create": True, "update": True, "delete": "single"}
    return {f"conditional{name.title()}": value for name, value in stated.items() if name in one.interactions}


def supports_search(statement: Mapping[str, Any], resource_type: str, parameter: str) -> bool:
    """Return whether a server's CapabilityStatement lists this search parameter, or does not list any."""
    types = [one for rest in statement.get("rest", ()) for one in rest.get("resource", ())]
    names = [one.get("searchParam") for one in types if one.get("type") == resource_type]
    return not types or any(one is None or parameter in [each.get("name") for each in one] for one in names)


def _offered(operations: Mapping[str, str], *described: Mapping[str, Any]) -> Mapping[str, str]:
    """Return those of these operations that the server lists, for their type or for all."""
    listed = {str(one.get("name")).lstrip("$") for part in described for one in part.get("operation", ())}
    return {name: definition for name, definition in operations.items() if name in listed}


def _common(
    one: ResourceSupport, listed_types: Mapping[str, Any], for_all_types: Iterable[Mapping[str, Any]]
) -> ResourceSupport:
    """Return what both the gateway and the upstream server support. A list that the server omits restricts nothing."""
    offered = {str(interaction.get("code")) for interaction in listed_types.get("interaction", ())} or {
        *one.interactions
    }
    offered = offered | {"patch"} if "update" in offered else offered - {"patch"}  # A patch is stored as an update.
    interactions = tuple(interaction for interaction in one.interactions if interaction in offered)
    if "searchParam" not in listed_types:
        return replace(one, interactions=interactions)
    listed = {str(each.get("name")): str(each.get("type")) for each in (*for_all_types, *listed_types["searchParam"])}
    own: tuple[str, ...] = (
        ("_id", "identifier") if listed_types["type"] == "Patient" else ("_id", "patient")
    )  # The gateway resolves these.
    own += (*MHD_PARAMETERS.get(listed_types["type"], ()),)
    parameters = {name: kind for name, kind in one.parameters.items() if name in listed or name in own}
    added = {name: kind for name, kind in listed.items() if name in _US_CORE and kind in ("token", "date")}
    return replace(one, interactions=interactions, parameters=parameters | added)


__getattr__ = names_of(__name__)
