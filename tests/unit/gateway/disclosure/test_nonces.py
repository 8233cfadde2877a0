"""Somebody comes back to a gateway after much reading at another one of the hospital (F-72)."""

import pytest

from p2pledger.chain.transaction import sign
from p2pledger.gateway.disclosure.journal.sender import send_once
from p2pledger.gateway.folder import STAFF
from p2pledger.gateway.people.staff_keys import StaffKeys
from p2pledger.primitives.errors import Code
from p2pledger.primitives.limits import NONCE_WINDOW
from p2pledger.wallet.consents import revoke_consent
from tests.unit.gateway.place import Place, ids, observation
from tests.unit.gateway.sources.test_overlay import HIV

pytestmark = pytest.mark.slow


async def works_elsewhere(place: Place) -> None:
    ledger = place.running.ledger
    she = StaffKeys.load(place.folder / STAFF, place.home.card.organisation).of(place.issuer.url, "dr-weber")
    for nonce in (NONCE_WINDOW, 2 * NONCE_WINDOW):  # whatever she signs there uses its number
        elsewhere = sign(place.chain.chain, she.signing, nonce, ledger.expiry(), [revoke_consent(bytes(16))])
        await ledger.send_all([elsewhere])


@pytest.mark.parametrize("is_degraded", [False, True])
@pytest.mark.usefixtures("without_leases")
async def test_numbers_that_another_gateway_has_left_behind_are_skipped(place: Place, is_degraded: bool) -> None:
    """The first request is answered and logged, also where it goes through the journal."""
    place.patient("ann", observation("pulse"))
    place.consent("ann")
    running, ledger = place.running, place.running.ledger
    assert ids(await place.get("Observation?patient=ann")) == ["pulse"]
    await works_elsewhere(place)
    running.decisions.is_degraded = is_degraded
    assert ids(await place.get("Observation?patient=ann")) == ["pulse"]
    await send_once(running.directory.custodian, ledger, running.journal)
    assert (len(place.log("ann")), len(running.journal)) == (2, 0)


async def test_a_denial_with_such_a_number_is_signed_again(place: Place) -> None:
    """It is numbered without asking a node, because the answer about a hidden record must not wait."""
    place.patient("ann", observation("pulse"), observation("virus", **HIV))
    place.consent("ann")
    running = place.running
    assert (await place.get("Observation/pulse")).status_code == 200
    await works_elsewhere(place)
    assert (await place.get("Observation/virus")).status_code == 404
    for logged in ([Code.OK], [Code.OK, Code.E_LABEL]):
        await send_once(running.directory.custodian, running.ledger, running.journal, decisions=running.decisions)
        assert [line.decision for line in place.log("ann")] == logged
    assert len(running.journal) == 0
