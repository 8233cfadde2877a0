"""In an emergency staff reads without a consent: with a reason, a second factor and the hospital's signature (F-15)."""

import httpx2
import pytest

from p2pledger.custodian.client import CustodianClient
from p2pledger.gateway.disclosure import grants
from p2pledger.primitives.errors import Unavailable
from tests.unit.gateway.place import Place, ids, observation
from tests.unit.gateway.sources.test_overlay import HIV, shown

ASKED = "Observation?patient=ann"
VIRUS = "Observation/virus"


@pytest.fixture
def ward(place: Place) -> Place:
    """Only one of its doctors may break the glass; the patient has consented to nothing."""
    rows = ["subject,role,until,emergency", "gateway,clerk,,", "dr-weber,physician,,er", "dr-klein,physician,,"]
    (place.folder / "staff.csv").write_text("\n".join(rows) + "\n")
    place.patient("ann", observation("pulse"))
    return place


async def broken(place: Place, who: str = "dr-weber", ago_s: int = 10, **more: str | bytes) -> httpx2.Response:
    """Asked for in an emergency, so long after the second factor was shown."""
    shown_s = place.chain.now_ms // 1000 - ago_s
    headers = place.token(who, amr=["pwd", "otp"], auth_time=shown_s) | {"Purpose-Of-Use": "BTG", **more}
    return await place.http.get(f"{place.url}/{ASKED}", headers=headers)


async def test_broken_glass_shows_the_chart_and_stands_in_the_log(ward: Place) -> None:
    """The refusal before it says how."""
    refused = await ward.get(ASKED)
    (issue,) = refused.json()["issue"]
    assert (refused.status_code, issue["code"], issue["details"]["coding"][0]["code"]) == (403, "suppressed", "ETREAT")
    assert ids(await broken(ward, **{"Break-Glass-Reason": "unconscious"})) == ["pulse"]
    assert [(line.purpose, line.decision) for line in ward.log("ann")][1:] == [("BTG", 0)]
    ward.chain.tick()
    own = ward.token("ann@example", "patient/*.rs", fhirUser="Patient/ann")
    assert "unconscious" in (await ward.http.get(f"{ward.url}/AuditEvent?patient=ann", headers=own)).text


@pytest.mark.parametrize("encoding", ["utf-8", "latin-1"])
async def test_the_patient_reads_the_reason_as_it_was_typed(ward: Place, encoding: str) -> None:
    reason = "bewußtlos, Notärztin"
    assert ids(await broken(ward, **{"Break-Glass-Reason": reason.encode(encoding)})) == ["pulse"]
    ward.chain.tick()
    own = ward.token("ann@example", "patient/*.rs", fhirUser="Patient/ann")
    assert reason in str((await ward.http.get(f"{ward.url}/AuditEvent?patient=ann", headers=own)).json())


async def test_the_glass_holds_without_a_reason_a_second_factor_or_the_right(ward: Place) -> None:
    """None of these requests reaches the chain."""
    why = {"Break-Glass-Reason": "unconscious"}
    answers = [await broken(ward), await broken(ward, ago_s=3600, **why), await broken(ward, "dr-klein", **why)]
    assert [answer.status_code for answer in answers] == [400, 401, 400]
    assert "emergency group" in answers[2].text
    assert ward.log("ann") == []


async def test_a_missing_cosignature_is_not_blamed_on_the_ledger_alone(ward: Place, monkeypatch) -> None:
    async def fail(*_):
        raise Unavailable("the vault service does not answer")

    monkeypatch.setattr(CustodianClient, "cosign_emergency", fail)
    answer = await broken(ward, **{"Break-Glass-Reason": "unconscious"})
    assert (answer.status_code, answer.headers["retry-after"]) == (503, "10") and "vault service" in answer.text


async def test_whether_it_can_be_broken_tells_nothing_of_a_patient(ward: Place) -> None:
    """Nobody's id is answered like a patient's."""
    nobody = ASKED.replace("ann", "nobody")
    for who, code in (("dr-weber", "suppressed"), ("dr-klein", "forbidden")):
        known, unknown = await ward.get(ASKED, who), await ward.get(nobody, who)
        assert (known.status_code, known.content) == (unknown.status_code, unknown.content)
        assert known.json()["issue"][0]["code"] == code


@pytest.mark.slow
async def test_glass_that_holds_tells_nothing_of_a_hidden_record(ward: Place, monkeypatch) -> None:
    """Nor do refusals that say how it can be broken, nor the log that an auditor sees."""
    (ward.folder / "staff.csv").open("a").write("audit,auditor,,\n")
    ward.consent("ann")
    # The auditor's own reads would lengthen the log between the two rounds.
    monkeypatch.setattr(grants, "_LOGGED", {*grants._LOGGED} - {grants.Basis.AUDIT})
    btg = {"Purpose-Of-Use": "BTG"}
    asked = [(who, path, more) for who in ("dr-weber", "dr-klein") for path in (ASKED, VIRUS) for more in ({}, btg)]
    asked += [("audit", "Patient/ann/$accounting", {}), ("audit", "AuditEvent?patient=ann", {"Accept": "*/*"})]

    async def answers() -> list[tuple[int, object]]:
        found = [await ward.get(path, who, **more) for who, path, more in asked]
        return [(one.status_code, shown(one)) for one in found]

    without = await answers()
    asked.reverse()  # the log first: it has a line of each refusal since
    ward.behind.put({"subject": {"reference": "Patient/ann"}, **observation("virus", **HIV)})
    assert await answers() == without[::-1]
