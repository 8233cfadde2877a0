"""Test the claims contract together with the credentialing contract, whose licences it reads."""

from pathlib import Path

import pytest

from p2pledger.contracts import Call, Id, Unmet, sha256
from p2pledger.contracts.testing import Sandbox
from p2pledger.primitives.errors import InvalidInput

CREDENTIALING = Path(__file__).with_name("credentialing.py").read_text()
CLAIMS = Path(__file__).with_name("claims.py").read_text()
NPI, PLAN, UNTIL_MS = "1234567893", Id(b"p" * 16), 1_000
LINES = [{"code": "J1100", "units": 4}, {"code": "99213", "units": 1}]


def member(kind: str) -> Call:
    own = Id(kind.encode().ljust(16))
    return Call(own, kind, own, (), 0)


AGENCY, HOSPITAL, INSURER = member("agency"), member("hospital"), member("insurer")


@pytest.fixture
def credentialing() -> Sandbox:
    sandbox = Sandbox(CREDENTIALING, "credentialing.py")
    sandbox.call("verify", AGENCY, NPI, "CA", UNTIL_MS, bytes(32))
    return sandbox


@pytest.fixture
def claims(credentialing: Sandbox) -> Sandbox:
    sandbox = Sandbox(CLAIMS, "claims.py", others={"credentialing": credentialing})
    sandbox.call("set_fee", INSURER, "J1100", 250)
    sandbox.call("set_fee", INSURER, "99213", 9_000)
    sandbox.call("enrol", INSURER, PLAN, deductible=4_000, percent=80)
    return sandbox


def submit(claims: Sandbox, invoice: str, call: Call = HOSPITAL) -> int:
    """Submit the two lines, and return what the insurer has to pay."""
    ((_, adjudicated),) = claims.call("submit", call, invoice, PLAN, NPI, LINES)
    return int(adjudicated["payable"])


def test_the_deductible_is_used_up_once_and_no_invoice_is_paid_twice(claims: Sandbox) -> None:
    assert [submit(claims, "INV-1"), submit(claims, "INV-2")] == [4_800, 8_000]
    assert claims.row("claims", sha256(HOSPITAL.caller, "INV-1"))["lines"] == tuple(LINES)
    with pytest.raises(Unmet, match="submitted before"):
        submit(claims, "INV-1")


def test_an_insurer_lists_its_open_claims(claims: Sandbox) -> None:
    first, second = (sha256(HOSPITAL.caller, invoice) for invoice in ("INV-1", "INV-2"))
    submit(claims, "INV-1")
    submit(claims, "INV-2")
    with pytest.raises(Unmet, match="only the insurer"):
        claims.call("pay", HOSPITAL, first)
    claims.call("pay", INSURER, first)
    assert [row.key for row in claims.rows("by_insurer", INSURER.caller, "open")] == [second]
    assert [row.key for row in claims.rows("by_hospital", HOSPITAL.caller)] == [second, first]


def test_a_claim_needs_a_licence_that_is_valid_now(claims: Sandbox, credentialing: Sandbox) -> None:
    with pytest.raises(Unmet, match="no valid licence"):
        submit(claims, "INV-1", HOSPITAL._replace(time_ms=UNTIL_MS))
    credentialing.call("revoke", AGENCY, NPI)
    with pytest.raises(Unmet, match="no valid licence"):
        submit(claims, "INV-1")


def test_claims_survive_an_upgrade_of_credentialing_but_not_its_retirement(
    claims: Sandbox, credentialing: Sandbox
) -> None:
    credentialing.upgrade(CREDENTIALING.replace("    papers: Hash\n", "    papers: Hash\n    reviews: int = 0\n"))
    assert credentialing.row("licences", NPI)["reviews"] == 0
    credentialing.call("verify", AGENCY, NPI, "NV", UNTIL_MS, bytes(32))
    assert submit(claims, "INV-1") == 4_800
    credentialing.retire()
    with pytest.raises(Unmet, match="retired"):
        submit(claims, "INV-2")


def test_a_name_is_not_a_code(claims: Sandbox) -> None:
    with pytest.raises(InvalidInput, match="invoice must be Code"):
        submit(claims, "Alice Smith")


def test_a_hospital_lists_the_providers_who_have_privileges(credentialing: Sandbox) -> None:
    with pytest.raises(Unmet, match="has no licence"):
        credentialing.call("grant_privilege", HOSPITAL, "1111111112")
    credentialing.call("grant_privilege", HOSPITAL, NPI)
    assert [row.key["npi"] for row in credentialing.rows("by_hospital", HOSPITAL.caller)] == [NPI]
    credentialing.call("end_privilege", HOSPITAL, NPI)
    assert credentialing.rows("by_hospital", HOSPITAL.caller) == []
