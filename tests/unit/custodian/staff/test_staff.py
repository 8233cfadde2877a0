"""Whom the house's list has is entered and may read; whoever leaves it is suspended, and comes back with it."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from p2pledger.client.drafts import Draft
from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.staff.registration import TABLE, Enrolled, Staff
from p2pledger.health.identity import credentials, directory
from p2pledger.health.identity.directory import Identity
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import AccountKey, Millis, Nonce
from p2pledger.wallet.consents import request_access
from p2pledger.wallet.keyring import PersonKeys, Wallet
from tests.support.attack import Without
from tests.support.client.readers import Ward
from tests.support.custodian.stage import StagedCustodian
from tests.support.health.world import BERG, DAY_MS, NOTES, PID
from tests.support.ledger.ledger import id16

pytestmark = pytest.mark.slow

ANNA, BEA = (Wallet(bytes([number]) * 32).at(id16("Berg")) for number in (1, 2))


@pytest.fixture
def hospital(tmp_path: Path) -> StagedCustodian:
    tmp_path.chmod(0o700)
    made = StagedCustodian(Ward(tmp_path), tmp_path)
    made.staff("anna,physician,,", "bea,nurse,2031-01-31,emergency room")
    return made


async def enrol(hospital: StagedCustodian, service: CustodianClient, subject: str, person: PersonKeys) -> int:
    chain = hospital.ward.chain
    account, until_ms = AccountKey(BERG.public), chain.now_ms + DAY_MS
    found = await service.enrol(subject, person, bytes(32), account, chain.chain, until_ms)
    chain.tick()
    assert found.did == person.did
    return found.until_ms


def identity(hospital: StagedCustodian, person: PersonKeys) -> Identity:
    found = directory.identity_of(person.did, hospital.ward.chain.state)
    assert found is not None
    return found


async def test_staff_on_the_list_is_entered_with_its_role(hospital: StagedCustodian) -> None:
    async with hospital.open() as service:
        await enrol(hospital, service, "anna", ANNA)
        (held,) = credentials.credentials_of(ANNA.did, hospital.ward.chain.state)
        assert held.role == "physician" and [group.is_break_glass for group in held.groups] == [False]
        assert (await service.enrolled("anna")).did == ANNA.did
        await enrol(hospital, service, "bea", BEA)
        (held,) = credentials.credentials_of(BEA.did, hospital.ward.chain.state)
        assert held.role == "nurse" and [group.is_break_glass for group in held.groups] == [True, False]
        with pytest.raises(Rejected) as refused:
            await enrol(hospital, service, "carl", Wallet(bytes([3]) * 32).at(id16("Berg")))
        assert refused.value.code is Code.E_ROLE


async def test_who_leaves_is_suspended_and_who_returns_may_act_again(hospital: StagedCustodian) -> None:
    """An empty list is an export that has failed: nobody is suspended by it."""
    async with hospital.open() as service:
        await enrol(hospital, service, "anna", ANNA)
        assert await hospital.dispatcher.staff.check() == 0
        hospital.staff()
        with pytest.raises(InvalidInput, match="names nobody"):
            await hospital.dispatcher.staff.check()
        hospital.staff("bea,nurse,,")
        assert await hospital.dispatcher.staff.check() == 1
        assert identity(hospital, ANNA).is_suspended
        with pytest.raises(Rejected):
            await service.enrolled("anna")
        hospital.staff("anna,physician,,")
        hospital.ward.chain.tick()
        await service.enrolled("anna")
        assert not identity(hospital, ANNA).is_suspended


async def test_who_does_other_work_may_act_as_that_alone(hospital: StagedCustodian) -> None:
    """Soon after the list has changed, and without a new sign-in; a room in which no emergencies come is no group."""
    async with hospital.open() as service:
        await enrol(hospital, service, "bea", BEA)
        hospital.staff("bea,clerk,,")
        assert await hospital.dispatcher.staff.check() == 0
        now_ms = hospital.ward.chain.now_ms
        held = [one for one in credentials.credentials_of(BEA.did, hospital.ward.chain.state) if one.is_valid(now_ms)]
        assert [(one.role, group.is_break_glass) for one in held for group in one.groups] == [("clerk", False)]


async def test_a_change_that_the_chain_refuses_stops_no_other(hospital: StagedCustodian) -> None:
    """Here of somebody whom the chain does not know at all."""
    async with hospital.open() as service:
        await enrol(hospital, service, "anna", ANNA)
        unknown = encode(Enrolled(BEA.did, BEA.account))
        hospital.dispatcher.staff.tables.put(TABLE, {b"aaron": unknown, b"zoe": unknown})
        hospital.staff("bea,nurse,,")
        assert await hospital.dispatcher.staff.check() == 1
    assert identity(hospital, ANNA).is_suspended


async def test_new_keys_stay_while_the_list_is_gone_through(
    hospital: StagedCustodian, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whoever signs in with them meanwhile is not taken for the earlier person again."""
    fresh = {name: Wallet(name.encode().ljust(32)).at(id16("Berg")) for name in ("anna", "bea")}
    update_credential, others = Staff._update_credential, list[str]()
    async with hospital.open() as service:
        await enrol(hospital, service, "anna", ANNA)
        await enrol(hospital, service, "bea", BEA)
        hospital.staff("anna,clerk,,", "bea,clerk,,")

        async def and_sign_in(staff: Staff, subject: str, *rest: Any) -> int:
            monkeypatch.undo()
            others.append("bea" if subject == "anna" else "anna")
            await enrol(hospital, service, others[0], fresh[others[0]])
            return await update_credential(staff, subject, *rest)

        monkeypatch.setattr(Staff, "_update_credential", and_sign_in)
        await hospital.dispatcher.staff.check()
        assert (await service.enrolled(others[0])).did == fresh[others[0]].did


async def test_nobody_is_entered_as_somebody_else(hospital: StagedCustodian) -> None:
    """A registration with a did that another key has is refused, and the list's person gets nothing of it."""
    async with hospital.open() as service:
        await enrol(hospital, service, "anna", ANNA)
        false = replace(BEA, did=ANNA.did)
        with pytest.raises(Rejected) as refused:
            await enrol(hospital, service, "bea", false)
        assert refused.value.code is Code.E_DUP
        with pytest.raises(Rejected, match="is not registered yet"):
            await service.enrolled("bea")


async def test_the_house_signs_nothing_else(hospital: StagedCustodian) -> None:
    """A gateway that was taken over cannot have it sign what it likes."""
    chain = hospital.ward.chain
    house_key, until_ms = AccountKey(BERG.public), Millis(chain.now_ms + DAY_MS)
    elsewhere = Wallet(bytes([1]) * 32).at(id16("Tal"))
    async with hospital.open() as service:
        for person, kind in ((ANNA, "patient"), (elsewhere, "practitioner")):
            operation = person.registration(kind, bytes(32))  # type: ignore[arg-type]
            draft = Draft.new(chain.chain, person.account, Nonce(1), until_ms, [operation], [house_key])
            with pytest.raises(Rejected) as refused:
                await service.cosign_emergency("bea", draft)
            assert refused.value.code is Code.E_ROLE
        with pytest.raises(Rejected) as refused:
            await enrol(hospital, service, "anna", elsewhere)
        assert refused.value.code is Code.E_ROLE


@pytest.mark.attack("T78")
async def test_broken_glass_is_cosigned_for_those_who_may(hospital: StagedCustodian, without: Without) -> None:
    """Without the look at who has signed, a gateway that was taken over would get the house's word for anybody."""
    chain = hospital.ward.chain

    def asked_by(person: PersonKeys) -> Draft:
        request = request_access(
            person, chain.chain, pid=PID, compartments=[NOTES], purpose="BTG", not_after_ms=2**50, reason=b"unconscious"
        )
        until_ms, house_key = Millis(chain.now_ms + DAY_MS), AccountKey(BERG.public)
        return Draft.new(chain.chain, person.account, Nonce(2), until_ms, [request], [house_key]).signed(person.signing)

    async with hospital.open() as service:
        await enrol(hospital, service, "anna", ANNA)
        await enrol(hospital, service, "bea", BEA)
        assert not (await service.cosign_emergency("bea", asked_by(BEA))).missing
        with without(Staff.cosign, "draft.body.sender == known.account"):
            assert not (await service.cosign_emergency("bea", asked_by(ANNA))).missing
        for subject, person in (("anna", ANNA), ("bea", ANNA)):
            with pytest.raises(Rejected):
                await service.cosign_emergency(subject, asked_by(person))


async def test_who_loses_the_role_is_suspended(hospital: StagedCustodian) -> None:
    """A role that the ledger lacks is no role, and ends access like leaving does."""
    async with hospital.open() as service:
        await enrol(hospital, service, "anna", ANNA)
        await enrol(hospital, service, "bea", BEA)
        hospital.staff("anna,retired,,", "bea,nurse,,")
        assert await hospital.dispatcher.staff.check() == 1
    assert (identity(hospital, ANNA).is_suspended, identity(hospital, BEA).is_suspended) == (True, False)


async def test_an_unusable_list_is_reported_and_the_last_usable_one_counts(hospital: StagedCustodian) -> None:
    async with hospital.open() as service:
        await service.check_staff_list()
        hospital.staff_list.write_text("<html>Please sign in</html>")
        await enrol(hospital, service, "anna", ANNA)
        with pytest.raises(Rejected, match="first line must name"):
            await service.check_staff_list()
        hospital.staff("anna,physician,soon,", "bea,nurse,,")
        await enrol(hospital, service, "bea", BEA)
        with pytest.raises(Rejected, match="line 2: the column 'until' is not a date"):
            await service.check_staff_list()
        assert await hospital.dispatcher.staff.check() == 1


async def test_an_earlier_role_is_revoked_although_the_database_has_lost_the_registration(
    hospital: StagedCustodian,
) -> None:
    async with hospital.open() as service:
        await enrol(hospital, service, "anna", ANNA)
        hospital.dispatcher.staff.tables.delete(TABLE, [b"anna"])
        hospital.staff("anna,nurse,,")
        await enrol(hospital, service, "anna", ANNA)
        assert (await service.reader(ANNA.account)).roles == ("nurse",)
