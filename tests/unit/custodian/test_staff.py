"""Whom the house's list has is entered and may read; whoever leaves it is suspended, and comes back with it."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from p2pledger.client.drafts import Draft
from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.service.staff import TABLE, Enrolled, Staff
from p2pledger.health.identity import credentials, directory
from p2pledger.health.identity.directory import Identity
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import AccountKey, Millis, Nonce
from p2pledger.wallet.consents import request_access
from p2pledger.wallet.keyring import Persona, Wallet
from tests.attack import Without
from tests.unit.client.readers import Ward
from tests.unit.custodian.stage import House
from tests.unit.execution.ledger import id16
from tests.unit.health.world import BERG, DAY_MS, NOTES, PID

pytestmark = pytest.mark.slow

ANNA, BEA = (Wallet(bytes([number]) * 32).at(id16("Berg")) for number in (1, 2))


@pytest.fixture
def house(tmp_path: Path) -> House:
    tmp_path.chmod(0o700)
    made = House(Ward(tmp_path), tmp_path)
    made.staff("anna,physician,,", "bea,nurse,2031-01-31,emergency room")
    return made


async def enrol(house: House, office: CustodianClient, subject: str, person: Persona) -> int:
    chain = house.ward.chain
    account, until_ms = AccountKey(BERG.public), chain.now_ms + DAY_MS
    found = await office.enrol(subject, person, bytes(32), account, chain.chain, until_ms)
    chain.tick()
    assert found.did == person.did
    return found.until_ms


def identity(house: House, person: Persona) -> Identity:
    found = directory.identity_of(person.did, house.ward.chain.state)
    assert found is not None
    return found


async def test_staff_on_the_list_is_entered_with_its_role(house: House) -> None:
    async with house.open() as office:
        await enrol(house, office, "anna", ANNA)
        (held,) = credentials.credentials_of(ANNA.did, house.ward.chain.state)
        assert held.role == "physician" and [group.is_break_glass for group in held.groups] == [False]
        assert (await office.enrolled("anna")).did == ANNA.did
        await enrol(house, office, "bea", BEA)
        (held,) = credentials.credentials_of(BEA.did, house.ward.chain.state)
        assert held.role == "nurse" and [group.is_break_glass for group in held.groups] == [True, False]
        with pytest.raises(Rejected) as refused:
            await enrol(house, office, "carl", Wallet(bytes([3]) * 32).at(id16("Berg")))
        assert refused.value.code is Code.E_ROLE


async def test_who_leaves_is_suspended_and_who_returns_may_act_again(house: House) -> None:
    """An empty list is an export that has failed: nobody is suspended by it."""
    async with house.open() as office:
        await enrol(house, office, "anna", ANNA)
        assert await house.office.staff.check() == 0
        house.staff()
        with pytest.raises(InvalidInput, match="names nobody"):
            await house.office.staff.check()
        house.staff("bea,nurse,,")
        assert await house.office.staff.check() == 1
        assert identity(house, ANNA).is_suspended
        with pytest.raises(Rejected):
            await office.enrolled("anna")
        house.staff("anna,physician,,")
        house.ward.chain.tick()
        await office.enrolled("anna")
        assert not identity(house, ANNA).is_suspended


async def test_who_does_other_work_may_act_as_that_alone(house: House) -> None:
    """Soon after the list has changed, and without a new sign-in; a room in which no emergencies come is no group."""
    async with house.open() as office:
        await enrol(house, office, "bea", BEA)
        house.staff("bea,clerk,,")
        assert await house.office.staff.check() == 0
        now_ms = house.ward.chain.now_ms
        held = [one for one in credentials.credentials_of(BEA.did, house.ward.chain.state) if one.is_valid(now_ms)]
        assert [(one.role, group.is_break_glass) for one in held for group in one.groups] == [("clerk", False)]


async def test_a_change_that_the_chain_refuses_stops_no_other(house: House) -> None:
    """Here of somebody whom the chain does not know at all."""
    async with house.open() as office:
        await enrol(house, office, "anna", ANNA)
        unknown = encode(Enrolled(BEA.did, BEA.account))
        house.office.staff.tables.put(TABLE, {b"aaron": unknown, b"zoe": unknown})
        house.staff("bea,nurse,,")
        assert await house.office.staff.check() == 1
    assert identity(house, ANNA).is_suspended


async def test_new_keys_stay_while_the_list_is_gone_through(house: House, monkeypatch: pytest.MonkeyPatch) -> None:
    """Whoever signs in with them meanwhile is not taken for the earlier person again."""
    fresh = {name: Wallet(name.encode().ljust(32)).at(id16("Berg")) for name in ("anna", "bea")}
    update_credential, others = Staff._update_credential, list[str]()
    async with house.open() as office:
        await enrol(house, office, "anna", ANNA)
        await enrol(house, office, "bea", BEA)
        house.staff("anna,clerk,,", "bea,clerk,,")

        async def and_sign_in(staff: Staff, subject: str, *rest: Any) -> int:
            monkeypatch.undo()
            others.append("bea" if subject == "anna" else "anna")
            await enrol(house, office, others[0], fresh[others[0]])
            return await update_credential(staff, subject, *rest)

        monkeypatch.setattr(Staff, "_update_credential", and_sign_in)
        await house.office.staff.check()
        assert (await office.enrolled(others[0])).did == fresh[others[0]].did


async def test_nobody_is_entered_as_somebody_else(house: House) -> None:
    """A registration with a did that another key has is refused, and the list's person gets nothing of it."""
    async with house.open() as office:
        await enrol(house, office, "anna", ANNA)
        false = replace(BEA, did=ANNA.did)
        with pytest.raises(Rejected) as refused:
            await enrol(house, office, "bea", false)
        assert refused.value.code is Code.E_DUP
        with pytest.raises(Rejected, match="is not registered yet"):
            await office.enrolled("bea")


async def test_the_house_signs_nothing_else(house: House) -> None:
    """A gateway that was taken over cannot have it sign what it likes."""
    chain = house.ward.chain
    house_key, until_ms = AccountKey(BERG.public), Millis(chain.now_ms + DAY_MS)
    elsewhere = Wallet(bytes([1]) * 32).at(id16("Tal"))
    async with house.open() as office:
        for person, kind in ((ANNA, "patient"), (elsewhere, "practitioner")):
            operation = person.registration(kind, bytes(32))  # type: ignore[arg-type]
            draft = Draft.new(chain.chain, person.account, Nonce(1), until_ms, [operation], [house_key])
            with pytest.raises(Rejected) as refused:
                await office.cosign_emergency("bea", draft)
            assert refused.value.code is Code.E_ROLE
        with pytest.raises(Rejected) as refused:
            await enrol(house, office, "anna", elsewhere)
        assert refused.value.code is Code.E_ROLE


@pytest.mark.attack("T78")
async def test_broken_glass_is_cosigned_for_those_who_may(house: House, without: Without) -> None:
    """Without the look at who has signed, a gateway that was taken over would get the house's word for anybody."""
    chain = house.ward.chain

    def asked_by(person: Persona) -> Draft:
        request = request_access(
            person, chain.chain, pid=PID, compartments=[NOTES], purpose="BTG", not_after_ms=2**50, reason=b"unconscious"
        )
        until_ms, house_key = Millis(chain.now_ms + DAY_MS), AccountKey(BERG.public)
        return Draft.new(chain.chain, person.account, Nonce(2), until_ms, [request], [house_key]).signed(person.signing)

    async with house.open() as office:
        await enrol(house, office, "anna", ANNA)
        await enrol(house, office, "bea", BEA)
        assert not (await office.cosign_emergency("bea", asked_by(BEA))).missing
        with without(Staff.cosign, "draft.body.sender == known.account"):
            assert not (await office.cosign_emergency("bea", asked_by(ANNA))).missing
        for subject, person in (("anna", ANNA), ("bea", ANNA)):
            with pytest.raises(Rejected):
                await office.cosign_emergency(subject, asked_by(person))


async def test_who_loses_the_role_is_suspended(house: House) -> None:
    """A role that the ledger lacks is no role, and ends access like leaving does."""
    async with house.open() as office:
        await enrol(house, office, "anna", ANNA)
        await enrol(house, office, "bea", BEA)
        house.staff("anna,retired,,", "bea,nurse,,")
        assert await house.office.staff.check() == 1
    assert (identity(house, ANNA).is_suspended, identity(house, BEA).is_suspended) == (True, False)


async def test_an_unusable_list_is_reported_and_the_last_usable_one_counts(house: House) -> None:
    async with house.open() as office:
        await office.check_staff_list()
        house.staff_list.write_text("<html>Please sign in</html>")
        await enrol(house, office, "anna", ANNA)
        with pytest.raises(Rejected, match="first line must name"):
            await office.check_staff_list()
        house.staff("anna,physician,soon,", "bea,nurse,,")
        await enrol(house, office, "bea", BEA)
        with pytest.raises(Rejected, match="line 2: the column 'until' is not a date"):
            await office.check_staff_list()
        assert await house.office.staff.check() == 1
