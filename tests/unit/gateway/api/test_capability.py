"""The CapabilityStatement says exactly what works: all that it lists does, and what it does not list is refused."""

import json
from typing import Any
from urllib.parse import urlencode

import httpx2
import pytest
import trio

from p2pledger.gateway.api.responses.metadata import configuration
from p2pledger.gateway.r4 import OVERLAY
from p2pledger.gateway.search.definitions import PARAMETERS
from p2pledger.gateway.search.matching import can_evaluate
from p2pledger.service.http.errors import FHIR_JSON
from tests.unit.gateway.place import Place, about_ann
from tests.unit.gateway.vaults import vault_place

pytestmark = pytest.mark.slow

INTERACTIONS = {
    "read": ("GET", "/x", 200),
    "vread": ("GET", "/x/_history/1", 200),
    "history-instance": ("GET", "/x/_history", 200),
    "search-type": ("GET", "", 200),
    "create": ("POST", "", 201),
    "update": ("PUT", "/x", 200),
    "patch": ("PATCH", "/x", 200),
    "delete": ("DELETE", "/x", 204),
}
NO_META = ("AuditEvent", "Binary", "Consent", "Subscription")
OPERATIONS = {
    "Patient": {
        "everything": ("Patient/ann/$everything", 200),
        "export": ("Patient/ann/$export", 202),
        "accounting": ("Patient/ann/$accounting", 200),
        "summary": ("Patient/ann/$summary", 200),
        "ihe-pix": ("Patient/$ihe-pix?sourceIdentifier=urn:none|1", 404),
    },
    "Group": {"export": ("Group/ward/$export", 403)},
    "DocumentReference": {"docref": ("DocumentReference/$docref?patient=ann", 200)},
    "Observation": {"lastn": ("Observation/$lastn?code=1", 200)},
    "Composition": {"document": ("Composition/x/$document", 404)},
    "Encounter": {"everything": ("Encounter/x/$everything", 404)},
    "CodeSystem": {name: (f"CodeSystem/x/${name}", 404) for name in ("lookup", "subsumes", "validate-code")},
    "ConceptMap": {"translate": ("ConceptMap/x/$translate", 404)},
    "ValueSet": {name: (f"ValueSet/x/${name}", 404) for name in ("expand", "validate-code")},
    "Consent": {"draft": (f"Consent/{'0' * 32}/$draft", 404)},
}


def record(kind: str) -> dict[str, Any]:
    """One about the patient, whatever its type calls her."""
    about = {} if kind == "Patient" or OVERLAY.types[kind].source == "directory" else about_ann(kind)
    if kind == "Binary":
        about = {"securityContext": {"reference": "Patient/ann"}, "contentType": "text/plain", "data": "AAAA"}
    if kind == "DocumentReference":
        about["content"] = [{"attachment": {"url": "Binary/x"}}]
    return {"resourceType": kind, "id": "ann" if kind == "Patient" else "x", "meta": {"versionId": "1"}, **about}


def stated(answer: httpx2.Response) -> dict[str, dict[str, Any]]:
    """By type."""
    return {one["type"]: one for one in answer.json()["rest"][0]["resource"]}


@pytest.mark.extended("exhaustive")
async def test_each_interaction_that_is_listed_works_and_no_other(place: Place) -> None:
    """Of each type, with all search parameters at once that the sample server can evaluate."""
    place.patient("ann")
    place.consent("ann")
    types = stated(await place.get("metadata"))
    assert types.keys() == {*OVERLAY.types, "Subscription"}
    records = {kind: record(kind) for kind, one in OVERLAY.types.items() if one.source != "ledger"}
    for about in records.values():
        place.behind.put(about)
    headers, own = place.token(scope="user/*.cruds"), place.token("ann", "patient/*.cruds", fhirUser="Patient/ann")

    async def ask(kind: str) -> None:
        listed = {one["code"] for one in types[kind]["interaction"]}
        for code, (method, where, status) in INTERACTIONS.items():
            path = f"{kind}{where}".replace("/x", "/ann") if kind == "Patient" else f"{kind}{where}"
            if code == "search-type" and kind != "Subscription":
                names = [one["name"] for one in types[kind].get("searchParam", ()) if one["name"] != "identifier"]
                names = [name for name in names if name == "patient" or can_evaluate(PARAMETERS[kind][name])]
                names = [name for name in names if name != "subject"]  # another name for `patient`
                whose = (
                    {"_id" if kind == "Patient" else "patient": "ann"}
                    if "patient" in names or kind == "Patient"
                    else {}
                )
                path += "?" + urlencode(dict.fromkeys(names, "2026") | whose)
            about = records.get(kind)
            if about is not None:
                place.behind.put(about)
            who = own if about is None else headers
            # By default, a slot can only be booked.
            element, value = ("/status", "busy") if kind == "Slot" else ("/language", "en")
            found = await place.http.request(
                method,
                f"{place.url}/{path}",
                headers={**who, "If-Match": 'W/"1"', "Accept": FHIR_JSON, "Content-Type": FHIR_JSON},
                content=json.dumps([{"op": "add", "path": element, "value": value}] if code == "patch" else about),
            )
            if code not in listed:
                assert found.status_code == 405, (kind, code, found.text)
            elif about is not None:
                assert found.status_code == status, (kind, code, found.text)
            else:
                assert found.status_code != 405, (kind, code, found.text)

    for start in range(0, len(types), 4):
        async with trio.open_nursery() as nursery:
            for kind in [*types][start : start + 4]:
                nursery.start_soon(ask, kind)


async def test_each_operation_that_is_listed_works_and_no_other(place: Place) -> None:
    place.patient("ann")
    types = stated(await place.get("metadata"))
    listed = {kind: [one["name"] for one in types[kind].get("operation", ())] for kind in types}
    assert [listed[kind].pop() for kind in types if kind not in NO_META] == ["meta"] * (len(types) - len(NO_META))
    assert {kind: names for kind, names in listed.items() if names} == {
        kind: [*names] for kind, names in OPERATIONS.items()
    }
    own = place.token("ann", "patient/*.cruds", fhirUser="Patient/ann")
    for path, status in [each for one in OPERATIONS.values() for each in one.values()] + [("Patient/ann/$lastn", 400)]:
        assert (await place.http.get(f"{place.url}/{path}", headers=own)).status_code == status, path


async def test_what_the_upstream_server_lacks_is_not_listed(place: Place) -> None:
    """Nor passed on as a filter that it would pass over."""
    interactions, names = [{"code": "read"}, {"code": "search-type"}], [{"name": "patient"}, {"name": "code"}]
    behind = [{"type": "Observation", "interaction": interactions, "searchParam": names}, {"type": "Contract"}]
    place.behind.statement = {"resourceType": "CapabilityStatement", "rest": [{"mode": "server", "resource": behind}]}
    place.patient("ann")
    place.consent("ann")
    types = stated(await place.get("metadata"))
    assert types.keys() == {"Observation", "AuditEvent", "Consent", "Subscription"}
    assert [one["code"] for one in types["Observation"]["interaction"]] == ["read", "search-type"]
    assert [one["name"] for one in types["Observation"]["searchParam"]] == ["_id", "code", "patient"]
    assert (await place.get("Observation?patient=ann&date=2026")).status_code == 400


async def test_programs_learn_where_tokens_come_from(place: Place) -> None:
    """From the provider's own document: what it does not offer is not promised."""
    place.issuer.described = {
        "authorization_endpoint": "https://login/a",
        "token_endpoint": "https://login/t",
        "token_endpoint_auth_methods_supported": ["private_key_jwt"],
        "code_challenge_methods_supported": ["S256", "plain"],
        "claims_parameter_supported": False,
    }
    found = (await place.get(".well-known/smart-configuration")).json()
    assert found["token_endpoint"] == "https://login/t"
    assert found["code_challenge_methods_supported"] == ["S256"]
    assert "claims_parameter_supported" not in found
    assert found["capabilities"][-1] == "client-confidential-asymmetric"
    security = (await place.get("metadata")).json()["rest"][0]["security"]
    uris = {one["url"]: one["valueUri"] for one in security["extension"][0]["extension"]}
    assert uris == {"token": "https://login/t", "authorize": "https://login/a"}


@pytest.mark.parametrize("missing", [{}, {"code_challenge_methods_supported": None, "grant_types_supported": []}])
def test_the_lists_that_smart_requires_are_there_with_entra_id(missing: dict[str, Any]) -> None:
    entra = {
        "authorization_endpoint": "https://login/a",
        "token_endpoint": "https://login/t",
        "token_endpoint_auth_methods_supported": ["client_secret_post", "private_key_jwt", "client_secret_basic"],
    }
    found = configuration(entra | missing)
    assert found["code_challenge_methods_supported"] == ["S256"]
    assert found["grant_types_supported"] == ["authorization_code", "client_credentials"]
    own = configuration(entra | {"grant_types_supported": ["authorization_code"]})
    assert own["grant_types_supported"] == ["authorization_code"]


async def test_vaults_list_no_updates_where_the_ledger_knows_no_versions(tmp_path: Any) -> None:
    """And refuse what they do not list."""
    async with vault_place(tmp_path, rules=1) as place:
        types = stated(await place.ask("GET", "metadata"))
        assert {one["code"] for one in types["Observation"]["interaction"]} == {*INTERACTIONS} - {
            "update",
            "patch",
            "delete",
        }
        for kind in types:
            for code, (method, where, _) in INTERACTIONS.items():
                if code not in {one["code"] for one in types[kind]["interaction"]}:
                    answer = await place.ask(method, f"{kind}{where}", record(kind) if kind in OVERLAY.types else {})
                    assert answer.status_code == 405, (kind, code)
