"""Build the calls of a scene whose records are written out in full."""

import json
from dataclasses import replace
from typing import Any

from tests.privacy.generators.scenes.stage import Stage
from tests.privacy.oracle.calls import Call, Version
from tests.privacy.oracle.readers import Caller
from tests.privacy.oracle.records import NUMBERS
from tests.privacy.oracle.resource_types import PATIENT_ELEMENTS

Resource = dict[str, Any]
PSY = {"security": [{"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "PSY"}]}
RETRACTED = {"status": "entered-in-error"}
_OPERATOR = Caller("gateway")


def note(name: str) -> str:
    """Return the text that only the record with this name has."""
    return f"NOTE-{name}-END"


def number(name: str) -> Resource:
    return {"system": NUMBERS, "value": name}


def record(kind: str, name: str, chart: str | None, **elements: object) -> Resource:
    text = {"status": "generated", "div": f'<div xmlns="http://www.w3.org/1999/xhtml">{note(name)}</div>'}
    found = {"resourceType": kind, "meta": {}, "identifier": [number(name)], "text": text}
    return found | ({PATIENT_ELEMENTS[kind]: {"reference": f"Patient/{chart}"}} if chart else {}) | elements


def result(name: str, chart: str, **elements: object) -> Resource:
    return record("Observation", name, chart, **{"status": "final", "code": {"text": "weight"}} | elements)


def without(resource: Resource, *names: str) -> Resource:
    return {name: value for name, value in resource.items() if name not in names}


def own_name(resource: Resource) -> str:
    return resource["identifier"][0]["value"]


def address(resource: Resource) -> str:
    return f"{resource['resourceType']}/~{own_name(resource)}~"


def to(resource: Resource) -> Resource:
    return {"reference": address(resource)}


def condition(resource: Resource) -> str:
    return f"identifier={NUMBERS}|{own_name(resource)}"


def version(resource: Resource, *has: str, lacks: tuple[str, ...] = (), **more: object) -> Version:
    """Describe the version that a write of this resource must store."""
    chart = resource.get("subject", {}).get("reference", "").partition("Patient/")[2] or None
    return replace(Version(f"{resource['resourceType']}/{own_name(resource)}", chart, has, lacks), **more)


def post(resource: Resource, *has: str, lacks: tuple[str, ...] = ()) -> Call:
    return Call("POST", resource["resourceType"], json.dumps(resource), stores=(version(resource, *has, lacks=lacks),))


def post_unless_stored(resource: Resource) -> Call:
    return replace(post(resource), headers=(("if-none-exist", condition(resource)),))


def put(resource: Resource, *has: str, lacks: tuple[str, ...] = (), read: int = 0) -> Call:
    """Return an update. With `read`, its body is an edited copy of that version."""
    name = own_name(resource)
    meta = resource["meta"] | ({"versionId": f"~{name}@{read}~"} if read else {})
    body = json.dumps(resource | {"id": f"~{name}~", "meta": meta})
    return Call("PUT", address(resource), body, stores=(version(resource, *has, lacks=lacks),))


def put_by_number(resource: Resource, *has: str, lacks: tuple[str, ...] = ()) -> Call:
    target = f"{resource['resourceType']}?{condition(resource)}"
    return replace(post(resource, *has, lacks=lacks), method="PUT", target=target)


def patch(resource: Resource, path: str, value: object, *has: str) -> Call:
    stored = version(resource, json.dumps(value), *has)
    body = json.dumps([{"op": "add", "path": path, "value": value}])
    return Call("PATCH", address(resource) + f"?patient={stored.chart}" * bool(stored.chart), body, stores=(stored,))


def entry(call: Call, full_url: str = "") -> Resource:
    names = {"if-none-exist": "ifNoneExist", "if-match": "ifMatch"}
    request = {"method": call.method, "url": call.target} | {names[name]: value for name, value in call.headers}
    optional = {"fullUrl": full_url, "resource": call.body and json.loads(call.body)}
    return {name: value for name, value in optional.items() if value} | {"request": request}


def transaction(*calls: Call | tuple[Call, str], **elements: object) -> Call:
    """Return a transaction that does what these calls do. A pair also has the entry's `fullUrl`."""
    pairs = [one if isinstance(one, tuple) else (one, "") for one in calls]
    body = {"resourceType": "Bundle", "type": "transaction", "entry": [entry(*one) for one in pairs]} | elements
    return Call("POST", "/", json.dumps(body), stores=tuple(one for call, _ in pairs for one in call.stores))


def refused(call: Call, **more: object) -> Call:
    return replace(call, outcome="refused", stores=(), **more)


def repeated(call: Call, **more: object) -> Call:
    """Return a call that must be confirmed with the same records, and store nothing."""
    return replace(call, **{"stores": (), "shows": tuple(one.name for one in call.stores)} | more)


def or_refused(call: Call) -> Call:
    return replace(call, outcome="either")


def ingest(chart: str, *resources: Resource, **elements: object) -> Call:
    entries = [{"resource": {"id": own_name(one)} | one} for one in resources]
    body = {"resourceType": "Bundle", "type": "collection", "entry": entries} | elements
    return Call("INGEST", chart, json.dumps(body), stores=tuple(map(version, resources)))


def plant(stage: Stage, chart: str, *resources: Resource) -> None:
    stage.ask(_OPERATOR, replace(ingest(chart, *resources), method="PLANT", stores=()))


def operate(stage: Stage, *operations: Call | str) -> None:
    """Have these happen behind the gateway. A text is an operation, and perhaps `: NAME` of its record."""
    stage.ask(_OPERATOR, *(Call(*one.partition(": ")[::2]) if isinstance(one, str) else one for one in operations))


def search(kind: str, chart: str, shown: list[Resource], hidden: list[Resource], *secrets: str) -> Call:
    """Return a search of a chart. Records are known by their numbers, because a stay may lose its narrative."""
    shows, hides = (tuple(f'"{own_name(one)}"' for one in some) for some in (shown, hidden))
    return Call("GET", f"{kind}?patient={chart}&_count=100", shows=shows, hides=(*hides, *secrets))
