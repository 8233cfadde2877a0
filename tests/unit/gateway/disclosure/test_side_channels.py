"""Related types, totals, warnings, includes and conditional creates stay within consents, scopes and the log."""

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from p2pledger.gateway.r4 import OVERLAY
from p2pledger.gateway.upstream import files
from p2pledger.health.consent.contracts import PolicyException
from p2pledger.health.fhir.compartments import RELATED_CLASSES, class_of
from p2pledger.primitives.errors import Code
from p2pledger.wallet.consents import grant_consent
from tests.support.health.world import PID
from tests.unit.gateway.place import HOUR_MS, Place, ids, observation
from tests.unit.gateway.search.test_search import binary, document
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.vaults import finding, vault_place
from tests.unit.gateway.writes.test_overlay_write import ANN, send

INVOICE = {"resourceType": "Invoice", "id": "bill", **ANN}
FLAG = {"resourceType": "Flag", "id": "falls", **ANN}


def test_every_type_without_a_class_has_been_considered() -> None:
    classless = {name for name in OVERLAY.chart_types if class_of({"resourceType": name}) == "other"}
    assert classless ^ RELATED_CLASSES.keys() == {"Basic", "Group", "Provenance", "ResearchSubject"}


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "field"), [("class", "classes"), ("compartment", "compartments")])
async def test_a_consent_that_excludes_billing_hides_an_invoice(place: Place, kind: Any, field: str) -> None:
    ann, now_ms = place.patient("ann", INVOICE, FLAG), place.chain.now_ms
    billing: dict[str, Any] = {field: await place.running.directory.custodian.handles(ann.did, [(kind, "billing")])}
    grant, _ = grant_consent(ann, ann.did, (), ("TREAT",), now_ms - 1000, now_ms + HOUR_MS)
    place.submit(ann, replace(grant, actor_commits=(), exceptions=(PolicyException(**billing),)))
    assert ids(await place.get("Patient/ann/$everything?_type=Flag,Invoice")) == ["falls", "ann"]
    assert [(await place.get(path)).status_code for path in ("Flag/falls", "Invoice/bill")] == [200, 404]


@pytest.mark.slow
async def test_a_vault_withholds_an_invoice_under_a_limit_on_billing_but_no_alert(tmp_path: Path) -> None:
    async with vault_place(tmp_path) as place:
        await place.take(INVOICE, INVOICE | {"resourceType": "Flag", "id": "alert"}, finding("weight"))
        chain, billing = place.hospital.ward.chain, await place.custodian.handles(PID, [("class", "billing")])
        terms: dict[str, Any] = {"consent_id": b"2" * 16, "purposes": ("HPAYMT",), "actor_commits": ()}
        assert chain.grant(compartments=None, exceptions=(PolicyException(classes=billing),), **terms) == Code.OK
        chain.tick()
        assert ids(await place.ask("GET", "Invoice?patient=ann")) == ["bill"]
        payment: dict[str, Any] = {"Purpose-Of-Use": "HPAYMT"}
        assert ids(await place.ask("GET", "Invoice?patient=ann", **payment)) == []
        assert ids(await place.ask("GET", "Flag?patient=ann", **payment)) == ["alert"]
        assert (await place.ask("GET", "Invoice/bill", **payment)).status_code == 404
        assert ids(await place.ask("GET", "Observation?patient=ann&_id=weight", **payment)) == ["weight"]


@pytest.mark.slow
@pytest.mark.usefixtures("without_leases")
async def test_a_total_is_logged_for_every_patient_whom_it_counts(place: Place) -> None:
    for name in ("ann", "ben"):
        place.patient(name, observation(f"{name}s"))
        place.consent(name)
    for paging in ("_summary=count", "_count=1"):
        before = [len(place.log(name)) for name in ("ann", "ben")]
        assert (await place.get(f"Observation?_id=anns,bens&{paging}")).json()["total"] == 2
        assert [len(place.log(name)) - 1 for name in ("ann", "ben")] == before


@pytest.mark.slow
async def test_a_read_scope_does_not_list_records_through_revinclude(place: Place) -> None:
    place.patient("ann", observation("pulse"))
    place.consent("ann")
    for interactions, is_listed in (("r", False), ("s", True)):
        token = place.token(scope=f"user/Patient.rs user/Observation.{interactions}")
        assert (
            "pulse" in ids(await place.get("Patient?_id=ann&_revinclude=Observation:subject", **token))
        ) is is_listed


@pytest.mark.slow
async def test_a_conditional_create_reveals_no_hidden_record(place: Place) -> None:
    """Neither through the id in its body, nor through a reference to another patient's record."""
    place.patient("ann", observation("virus", **HIV))
    place.patient("ben", observation("bens"))
    place.consent("ann")

    async def status(name: str, **more: Any) -> int:
        body = {**observation(name, identifier=[{"value": name}], **more), **ANN}
        return (await send(place, "POST", "Observation", body, **{"If-None-Exist": f"identifier={name}"})).status_code

    assert [await status(name) for name in ("virus", "unused")] == [201, 201]
    targets = ("Observation/bens", "Observation/virus", "Observation/none")
    assert [await status("x", derivedFrom=[{"reference": one}]) for one in targets] == [422] * 3


@pytest.mark.slow
async def test_a_write_cannot_refer_to_a_hidden_record_by_urn_or_by_search(place: Place) -> None:
    """The new record would inherit the labels, so that reading it back would reveal them."""
    place.patient("ann", observation("virus", **HIV))
    place.consent("ann")
    for target in ("urn:uuid:virus", "urn:uuid:none", "urn:oid:1.2", "Observation?_id=virus&x=/Patient/ann"):
        new = observation("new", **ANN, derivedFrom=[{"reference": target}])
        entries = [{"resource": new, "request": {"method": "POST", "url": "Observation"}}]
        bundle = {"resourceType": "Bundle", "type": "transaction", "entry": entries}
        answers = [await send(place, "POST", "Observation", new), await send(place, "POST", "", bundle)]
        assert [one.status_code for one in answers] == [422, 422], target


@pytest.mark.slow
async def test_a_binary_is_hidden_by_a_document_that_nobody_has_asked_for(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also if the server cannot search documents by their attachment's URL."""
    monkeypatch.setattr(files, "supports_search", lambda *_: False)
    place.patient("ann", document("open", "both"), document("secret", "both", **HIV))
    place.behind.put(binary("both"))
    place.consent("ann")
    assert [(await place.get(path)).status_code for path in ("DocumentReference/open", "Binary/both")] == [200, 404]
