"""Somebody comes back to a gateway after much reading at another one of the house (F-72)."""

import pytest

from p2pledger.chain.transaction import sign
from p2pledger.client.wallet.consents import revoke_consent
from p2pledger.gateway.folder import STAFF
from p2pledger.gateway.sending import send_once
from p2pledger.gateway.staff import StaffKeys
from p2pledger.primitives.limits import NONCE_WINDOW
from tests.unit.gateway.place import Place, ids, observation


@pytest.mark.parametrize("is_degraded", [False, True])
async def test_numbers_that_another_gateway_has_left_behind_are_skipped(place: Place, is_degraded: bool) -> None:
    """The first request is answered and logged, also where it goes through the journal."""
    place.patient("ann", observation("pulse"))
    place.consent("ann")
    running, ledger = place.running, place.running.ledger
    assert ids(await place.get("Observation?patient=ann")) == ["pulse"]
    she = StaffKeys.load(place.folder / STAFF, place.home.card.organisation).persona(place.issuer.url, "dr-weber")
    for nonce in (NONCE_WINDOW, 2 * NONCE_WINDOW):  # whatever she signs there uses its number
        elsewhere = sign(place.chain.chain, she.signing, nonce, ledger.expiry(), [revoke_consent(bytes(16))])
        await ledger.send_all([elsewhere])
    running.decisions.is_degraded = is_degraded
    assert ids(await place.get("Observation?patient=ann")) == ["pulse"]
    await send_once(running.desk.office, ledger, running.journal)
    assert (len(place.log("ann")), len(running.journal)) == (2, 0)
