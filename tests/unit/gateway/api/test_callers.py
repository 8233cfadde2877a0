"""Who gets in: tokens of the hospital's provider, its staff list, and scopes that narrow."""

import json

import pytest
from joserfc import jwt
from joserfc.jwk import ECKey
from structlog.testing import capture_logs

from p2pledger.custodian.staff.registration import Staff
from p2pledger.demo.issuer import Issuer
from p2pledger.primitives.errors import Unavailable
from p2pledger.service.http.auth.scopes import Scopes
from p2pledger.service.http.auth.settings import TokensSection
from p2pledger.service.http.auth.tokens import Provider
from p2pledger.service.http.errors import RequestError
from tests.unit.gateway.place import AUDIENCE, Place, ids, observation

pytestmark = pytest.mark.slow


async def test_a_token_needs_signature_issuer_audience_and_time(place: Place) -> None:
    """Each of them wrong by itself ends in 401, and nothing is asked of anybody."""
    place.patient("ann", observation("pulse"))
    place.consent("ann")
    good = {"iss": place.issuer.url, "aud": AUDIENCE, "sub": "dr-weber", "scope": "user/*.rs", "exp": 2**33}
    stranger = ECKey.generate_key("P-256", auto_kid=True)
    forged = jwt.encode({"alg": "ES256", "kid": stranger.kid}, good, stranger)
    wrong = [
        None,
        "Basic YTpi",
        "Bearer nonsense",
        f"Bearer {forged}",
        *(
            place.token(**claims)["Authorization"]
            for claims in ({"iss": "https://else.example"}, {"aud": "https://else.example"}, {"exp": 1}, {"sub": ""})
        ),
    ]
    for value in wrong:
        headers = {} if value is None else {"Authorization": value}
        answer = await place.http.get(f"{place.url}/Observation?patient=ann", headers=headers)
        assert (answer.status_code, "www-authenticate" in answer.headers) == (401, True), value
    assert (place.log("ann"), place.behind.asked) == ([], [])


async def test_a_key_that_the_provider_signs_with_later_is_learnt() -> None:
    """Without a restart, and not more often than every ten seconds: tokens with invented keys cost it nothing."""
    clock, asked = [1_000.0], list[str]()
    issuer = Issuer(AUDIENCE, lambda: clock[0])
    issuer.url = "https://login.city.example"

    async def fetch(url: str) -> bytes:
        asked.append(url)
        return json.dumps(issuer.keys() if url.endswith("/keys") else issuer.description()).encode()

    provider = Provider(TokensSection(issuer=issuer.url, audience=AUDIENCE), fetch, lambda: clock[0])
    await provider.caller(f"Bearer {issuer.token('dr-weber')}")
    issuer.renew()
    with pytest.raises(RequestError):
        await provider.caller(f"Bearer {issuer.token('dr-weber')}")
    assert len(asked) == 2
    clock[0] += 11
    assert (await provider.caller(f"Bearer {issuer.token('dr-weber')}")).subject == "dr-weber"
    assert len(asked) == 4


async def test_who_is_not_on_the_staff_list_is_nobody(place: Place) -> None:
    """And who has left is on it no more."""
    place.patient("ann", observation("pulse"))
    place.consent("ann")
    assert (await place.get("Observation?patient=ann", "dr-else")).status_code == 403
    place.staff("dr-weber,physician,2020-01-31")
    assert (await place.get("Observation?patient=ann")).status_code == 403
    assert place.log("ann") == []


async def test_who_is_signed_in_loses_access_within_seconds(place: Place) -> None:
    """The gateway does not wait for the suspension, which cannot happen while the chain is stalled."""
    place.patient("ann", observation("pulse"))
    place.consent("ann")
    assert (await place.get("Observation?patient=ann")).status_code == 200
    place.staff("dr-weber,retired,")
    place.chain.now_ms += 2_000
    assert (await place.get("Observation?patient=ann")).status_code == 403


async def test_who_is_signed_in_reads_on_while_the_staff_list_cannot_be_checked(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def down(*_: object) -> None:
        raise Unavailable("the custodian service is down")

    assert (await place.get("Organization")).status_code == 200
    monkeypatch.setattr(Staff, "listed", down)
    place.chain.now_ms += 61_000
    assert (await place.get("Organization")).status_code == 200
    place.chain.now_ms += 24 * 3_600_000
    assert (await place.get("Organization")).status_code == 503


async def test_nobody_signs_in_as_the_gateway(place: Place) -> None:
    """Its line on the staff list is not for somebody whom the provider happens to call so."""
    assert (await place.get("Organization")).status_code == 200
    assert (await place.get("Organization", "gateway")).status_code == 403


async def test_scopes_narrow_what_consents_allow(place: Place) -> None:
    """Types, deeds and categories that a scope names are all that is asked for."""
    vital = {"category": [{"coding": [{"system": "urn:x", "code": "vital-signs"}]}]}
    place.patient("ann", observation("pulse", **vital), observation("mood"))
    place.consent("ann")
    headers = place.token(scope="user/Observation.s?category=urn:x|vital-signs openid")
    found = await place.http.get(f"{place.url}/Observation?patient=ann", headers=headers)
    read = await place.http.get(f"{place.url}/Observation/pulse", headers=headers)
    other = await place.http.get(f"{place.url}/Condition?patient=ann", headers=headers)
    assert (ids(found), read.status_code, other.status_code) == (["pulse"], 403, 403)


async def test_scopes_of_one_patient_need_that_patient(place: Place) -> None:
    """A token for the chart of nobody in particular opens no chart, and one for a patient only that patient's."""
    place.patient("ann", observation("pulse"))
    place.consent("ann")
    found = []
    for claims in ({}, {"patient": "ben"}, {"patient": 7}, {"patient": "ann"}):
        headers = place.token(scope="patient/*.rs user/Practitioner.rs", **claims)
        found.append((await place.http.get(f"{place.url}/Observation?patient=ann", headers=headers)).status_code)
    assert found == [403, 403, 401, 200]


async def test_conditions_of_a_scope_hold_for_the_directory_too(place: Place) -> None:
    """What a scope names by category is all that leaves, also of records that are about no patient."""
    for name in ("ward", "shop"):
        place.behind.put({"resourceType": "Organization", "id": name, "code": [{"coding": [{"code": name}]}]})
    headers = place.token(scope="user/Organization.rs?code=ward")
    found = await place.http.get(f"{place.url}/Organization", headers=headers)
    read = [await place.http.get(f"{place.url}/Organization/{name}", headers=headers) for name in ("ward", "shop")]
    assert (ids(found), [answer.status_code for answer in read]) == (["ward"], [200, 404])


@pytest.mark.parametrize(
    ("text", "reads", "searches"),
    [
        ("user/Observation.read", True, True),
        ("user/*.*", True, True),
        ("patient/Observation.r", True, False),
        ("user/Observation.cruds", True, True),
        ("user%2fObservation.read", True, True),
        ("user.all.read", True, True),
        ("user.Observation.all", True, True),
        ("patient-Observation.r", True, False),
        ("User.Read.All user.read", False, False),
        ("user/Observation.write", False, False),
        ("user/Condition.read", False, False),
        ("Observation.read openid", False, False),
    ],
)
def test_scopes_of_both_versions_are_understood(text: str, reads: bool, searches: bool) -> None:
    """SMART on FHIR 1 and 2."""
    scopes = Scopes.parse(text)
    assert (scopes.cover("Observation", "r"), scopes.cover("Observation", "s")) == (reads, searches)


@pytest.mark.parametrize("reading", ["user/Observation.r", "user/*.r"])
async def test_a_read_scope_does_not_lift_a_search_filter_in_any_list(place, reading):
    visit, kinds = {"reference": "Encounter/visit"}, ("laboratory", "social-history")
    results = [observation(kind, category=[{"coding": [{"code": kind}]}], encounter=visit) for kind in kinds]
    place.patient("ann", {"resourceType": "Encounter", "id": "visit", "status": "finished"}, *results)
    place.consent("ann")
    headers = place.token(scope=f"user/Patient.r user/Encounter.s {reading} user/Observation.s?category=laboratory")
    with_results = "Encounter?patient=ann&_revinclude=Observation:encounter"
    for path in ("Observation?patient=ann", "Patient/ann/$everything", with_results):
        assert {*ids(await place.get(path, **headers))} - {"ann", "visit"} == {"laboratory"}, path
    assert (await place.get("Observation/social-history", **headers)).status_code == 200


async def test_the_reason_of_a_401_is_logged_and_not_sent(place: Place) -> None:
    place.patient("ann")
    ours, theirs = (
        place.token("ann", "patient/*.rs", fhirUser=f"{server}/Patient/ann")
        for server in (place.running.upstream.base, "https://other.example/fhir")
    )
    with capture_logs() as logs:
        answers = [await place.http.get(f"{place.url}/Patient/ann", headers=one) for one in (ours, theirs, {})]
    assert [answer.status_code for answer in answers] == [200, 401, 401]
    assert [line["reason"] for line in logs if line["event"] == "token_refused"] == [
        "the token's claim 'fhirUser' names a patient of another FHIR server",
        "the request has no Authorization header with a bearer token",
    ]
    assert "fhirUser" not in answers[1].text
