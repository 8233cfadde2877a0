"""Tokens in the forms that common identity providers issue, and the reason given for each refusal."""

import json
from dataclasses import dataclass, field
from typing import Any

import pytest
from joserfc import jws
from joserfc.jwk import ECKey

from p2pledger.service.http.auth.scopes import Scopes
from p2pledger.service.http.auth.settings import TokensSection
from p2pledger.service.http.auth.tokens import Bearer, Provider
from p2pledger.service.http.errors import RequestError
from tests.unit.gateway.place import observation

ISSUER, BASE, NOW_S = "https://login.city.example/adfs", "https://fhir.city.example/r4", 1_800_000_000
TRUST = "http://login.city.example/adfs/services/trust"
KEY, OLD_KEY = (ECKey.generate_key("P-256", {"kid": name, "x5t": name}) for name in ("new", "old"))


@dataclass
class Login:
    """An identity provider in the middle of a key rollover."""

    subject_claim: str = "sub"
    described: dict[str, Any] = field(default_factory=dict)
    keys: list[Any] = field(default_factory=lambda: [one.as_dict(private=False) for one in (OLD_KEY, KEY)])

    async def fetch(self, url: str) -> bytes:
        description = {"issuer": ISSUER, "jwks_uri": f"{ISSUER}/keys", **self.described}
        return json.dumps({"keys": self.keys} if url.endswith("/keys") else description).encode()

    async def caller(self, header: dict[str, Any] | None = None, **claims: Any) -> Bearer:
        """Check a token that differs from the usual one as given. None removes a claim or header parameter."""
        usual = {"iss": ISSUER, "aud": BASE, "sub": "weber", "exp": NOW_S + 60}
        parts = {"alg": "ES256", "kid": "new", **(header or {})}, usual | claims
        header, payload = ({name: value for name, value in part.items() if value is not None} for part in parts)
        registry = jws.JWSRegistry({"odd": jws.JWSRegistry.default_header_registry["typ"]}, strict_check_header=False)
        token = jws.serialize_compact(header, json.dumps(payload), KEY, registry=registry)
        config = TokensSection(issuer=ISSUER, audience=BASE, subject_claim=self.subject_claim)
        return await Provider(config, self.fetch, lambda: NOW_S, ["payer"], [BASE]).caller(f"Bearer {token}")


async def test_the_subject_can_be_a_personnel_number() -> None:
    login = Login("employee_id")
    assert (await login.caller(employee_id=4711)).subject == "4711"
    with pytest.raises(RequestError):
        await login.caller(employee_id=True)


async def test_entra_id_names_people_by_oid_and_gives_programs_roles() -> None:
    login = Login("oid")
    person = await login.caller(oid="4711", scp="user.Patient.read", roles=["user.all.all"])
    assert (person.subject, person.scopes.cover("Patient", "r")) == ("4711", True)
    assert not person.scopes.cover("Claim", "r")
    assert not (await login.caller(oid="4711", roles=["user.all.all"])).scopes.granted
    program = await login.caller(oid="payer", roles=["system.Claim.read"])
    assert program.is_service and program.scopes.cover("Claim", "s")


async def test_ad_fs_has_a_second_issuer_no_sub_and_no_key_id() -> None:
    mfa = {"amr": "http://schemas.microsoft.com/claims/multipleauthn", "auth_time": "2027-01-15T08:00:00.000Z"}
    login = Login("upn", {"access_token_issuer": TRUST})
    found = await login.caller({"kid": None, "x5t": "new"}, iss=TRUST, sub=None, upn="weber@city.example", **mfa)
    assert (found.issuer, found.subject, found.second_factor_s) == (ISSUER, "weber@city.example", NOW_S)


@pytest.mark.parametrize(
    ("signed_in", "expected"),
    [(NOW_S + 300, NOW_S + 300), (NOW_S + 301, None), (NOW_S * 1000, None), (10**400, None), (-1, None)],
    ids=["soon", "later", "milliseconds", "huge", "negative"],
)
async def test_an_impossible_sign_in_time_is_not_a_second_factor(signed_in: int, expected: int | None) -> None:
    assert (await Login().caller(amr=["otp"], auth_time=signed_in)).second_factor_s == expected


async def test_okta_and_keycloak_use_lists() -> None:
    found = await Login().caller({"typ": "at+jwt"}, aud=["account", BASE], scp=["openid", "user/*.rs"])
    assert found.scopes.cover("Patient", "r")


@pytest.mark.parametrize("header", [{"pi.atm": "1"}, {"x5c": ["A" * 4_000]}, {"kid": None}])
async def test_harmless_differences_in_the_header_are_accepted(header: dict[str, Any]) -> None:
    assert (await Login().caller(header)).subject == "weber"


@pytest.mark.parametrize("claim", ["client_id", "appid"])
async def test_a_configured_program_needs_no_subject(claim: str) -> None:
    found = await Login().caller(sub=None, scope="system/Claim.rs user/*.rs", **{claim: "payer"})
    assert (found.subject, found.scopes.cover("Claim", "s")) == ("payer", True)
    assert not found.scopes.cover("Patient", "r")
    assert not (await Login().caller(**{claim: "payer"})).is_service


async def test_keys_that_are_not_understood_are_skipped() -> None:
    login = Login()
    login.keys[:0] = [{"kty": "EC", "crv": "BP-256", "x": "AA", "y": "AA"}, {"kty": "RSA"}, {}, "key"]
    assert (await login.caller()).subject == "weber"


async def test_an_encryption_key_verifies_nothing() -> None:
    login = Login()
    login.keys[1]["use"] = "enc"
    with pytest.raises(RequestError, match="401"):
        await login.caller()


@pytest.mark.parametrize("user", ["Patient/7", f"{BASE}/Patient/7", "Patient/7/_history/2"])
async def test_a_patient_of_our_own_server_is_recognised(user: str) -> None:
    found = await Login().caller(fhirUser=user)
    assert (found.is_patient, found.patient) == (True, "7")


@pytest.mark.parametrize(
    ("header", "claims", "reason"),
    [
        ({}, {"fhirUser": "https://other.example/fhir/Patient/7"}, "another FHIR server"),
        ({}, {"fhirUser": f"{BASE}/at/lakeside/Patient/7"}, "another FHIR server"),
        ({}, {"fhirUser": ["Patient/7"]}, "not a reference"),
        ({}, {"fhirUser": "NoPatient/7"}, "not a reference"),
        ({}, {"iss": TRUST}, f"issuer is '{TRUST}', which does not match tokens.issuer"),
        ({}, {"aud": "account"}, "audience is 'account', which does not match tokens.audience"),
        ({}, {"exp": NOW_S - 31}, "has expired"),
        ({}, {"exp": None}, "lacks the claim 'exp'"),
        ({}, {"nbf": NOW_S + 31}, "not valid yet"),
        ({}, {"sub": None, "client_id": "stranger"}, "check tokens.subject_claim"),
        ({}, {"scope": 7}, "neither a string nor a list"),
        ({"kid": "old"}, {}, "signature or payload is invalid"),
        ({"kid": "other"}, {}, "does not publish"),
        ({"crit": ["odd"], "odd": "1"}, {}, "header is not understood"),
    ],
)
async def test_each_refusal_has_its_reason(header: dict[str, Any], claims: dict[str, Any], reason: str) -> None:
    with pytest.raises(RequestError, match="401") as refused:
        await Login().caller(header, **claims)
    assert reason in refused.value.reason


def test_an_empty_filter_does_not_widen_a_scope() -> None:
    assert not Scopes.parse("user/Observation.rs?category=").show(observation("pulse"))


@pytest.mark.parametrize("change", ["expiry", "hourly refresh", "unknown key"])
async def test_an_accepted_token_is_remembered_only_while_it_is_valid(change: str) -> None:
    login, clock = Login(), [NOW_S]
    provider = Provider(TokensSection(issuer=ISSUER, audience=BASE), login.fetch, lambda: clock[0])
    claims = json.dumps(
        {"iss": ISSUER, "aud": BASE, "sub": "weber", "exp": NOW_S + (60 if change == "expiry" else 9_000)}
    )
    token, other = (
        f"Bearer {jws.serialize_compact({'alg': 'ES256', 'kid': kid}, claims, KEY)}" for kid in ("new", "x")
    )
    await provider.discovery_document()
    assert await provider.caller(token) is await provider.caller(token)
    clock[0] += 3_600 if change == "hourly refresh" else 100
    if change != "expiry":
        login.keys.pop()
    for refused in [other, token] if change == "unknown key" else [token]:
        with pytest.raises(RequestError):
            await provider.caller(refused)
