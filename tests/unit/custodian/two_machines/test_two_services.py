"""Two custodian services on one home directory keep one consistent state, whatever reaches both at once (F-72)."""

from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import pytest
import trio

from p2pledger.custodian.client import CustodianClient
from p2pledger.health.identity import credentials
from p2pledger.primitives.errors import Code
from p2pledger.wallet.consents import Scope, grant_consent
from p2pledger.wallet.keyring import Wallet
from tests.support.client.readers import Ward
from tests.support.custodian.stage import StagedCustodian
from tests.support.health.world import BERG
from tests.support.ledger.ledger import id16
from tests.unit.custodian.staff.test_staff import enrol

pytestmark = pytest.mark.slow
Pair = tuple[StagedCustodian, list[CustodianClient]]


@pytest.fixture
async def pair(tmp_path: Path) -> AsyncIterator[Pair]:
    tmp_path.chmod(0o700)
    ward = Ward(tmp_path)
    first, second = StagedCustodian(ward, tmp_path), StagedCustodian(ward, tmp_path)
    async with first.open() as one, second.open() as other:
        yield first, [one, other]


async def together(*calls: Callable[[], Awaitable[object]]) -> None:
    async with trio.open_nursery() as nursery:
        for call in calls:
            nursery.start_soon(call)


async def test_staff_who_sign_in_at_both_services_are_registered_once(pair: Pair) -> None:
    """Both services also sign with the organisation's one account, whose nonces they do not coordinate."""
    hospital, services = pair
    people = {f"dr-{number}": Wallet(bytes([number]) * 32).at(id16("Berg")) for number in range(1, 4)}
    hospital.staff(*(f"{name},physician,," for name in people))
    await together(
        *(
            lambda service=service, name=name: enrol(hospital, service, name, people[name])
            for name in people
            for service in services
        )
    )
    for name, person in people.items():
        assert len(credentials.credentials_of(person.did, hospital.ward.chain.state)) == 1
        assert [(await service.enrolled(name)).did for service in services] == [person.did] * 2


async def test_cards_handed_to_both_services_are_all_kept(pair: Pair) -> None:
    hospital, services = pair
    chain, patient = hospital.ward.chain, Wallet(bytes([9]) * 32).at(id16("Berg"))
    assert chain.submit(patient.signing, patient.registration("patient", bytes(32)), cosigners=[BERG]) == Code.OK
    cards = []
    for _ in range(4):
        period = chain.now_ms - 1_000, chain.now_ms + 3_600_000
        grant, card = grant_consent(patient, id16("Tal"), (), ("TREAT",), *period, kind="organisation", scope=Scope())
        assert chain.submit(patient.signing, grant) == Code.OK
        cards.append(card)
    await together(*(lambda at=at: services[at % 2].keep_card(cards[at]) for at in range(4)))
    for service in services:
        assert {card.consent_id for card in await service.cards(patient.did)} == {card.consent_id for card in cards}
