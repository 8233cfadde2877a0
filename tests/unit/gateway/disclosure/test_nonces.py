"""A reader's nonces, after much reading at another gateway of the hospital (F-72), in an outage or for a long list."""

from collections.abc import Sequence

import pytest

from p2pledger.chain.transaction import sign
from p2pledger.client.ledger import Outcome
from p2pledger.client.nonces import LANES
from p2pledger.gateway.disclosure.journal.sender import send_once
from p2pledger.gateway.disclosure.rounds import send
from p2pledger.gateway.folder import STAFF
from p2pledger.gateway.people.staff_keys import StaffKeys
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, Unavailable
from p2pledger.primitives.limits import NONCE_WINDOW
from p2pledger.wallet.consents import revoke_consent
from tests.unit.gateway.disclosure.test_late_reports import send_journal
from tests.unit.gateway.place import Place, ids, observation
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.ward import WARD, admit, found, rounds, warnings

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


async def read_in_outage(place: Place, count: int) -> None:
    """Leave this many accesses of one reader in the journal, after one that is logged. The outage goes on."""
    place.patient("ann", observation("pulse"), observation("virus", **HIV))
    place.consent("ann")
    await place.get("Observation/pulse")
    place.node.is_stuck = place.running.decisions.is_degraded = True
    for _ in range(count):
        assert (await place.get("Observation/pulse")).status_code == 200


@pytest.mark.usefixtures("without_leases")
async def test_a_backlog_that_is_longer_than_the_window_is_logged_as_it_was_signed(place: Place) -> None:
    await read_in_outage(place, count := 2 * NONCE_WINDOW // LANES + 5)
    place.chain.now_ms += 60_000
    await send_journal(place, rounds=1)
    assert len(place.running.journal) == count
    place.node.is_stuck, signed = False, {one.transaction.data for one in place.running.journal.waiting()}
    place.node.submitted.clear()
    await send_journal(place, rounds=1)
    assert (len(place.log("ann")), len(place.running.journal)) == (1 + count, 0)
    assert sorted(place.node.submitted) == sorted(signed)


@pytest.mark.usefixtures("without_leases")
async def test_a_backlog_behind_a_gap_in_the_nonces_is_signed_again_before_the_gap(place: Place) -> None:
    """Otherwise it would wait for ever, and the reader's new requests would be numbered behind it and be refused."""
    await read_in_outage(place, (gap := NONCE_WINDOW // LANES + 2) + 5)
    assert (await place.get("Observation/virus")).status_code == 404
    backlog = await place.running.journal.backlog()
    await backlog.drop(backlog.entries[:gap])
    place.node.is_stuck = False
    place.chain.now_ms += 60_000
    place.chain.tick()
    await send_journal(place, rounds=2)
    assert sorted(line.decision for line in place.log("ann")) == [*[Code.OK] * 6, Code.E_LABEL]
    place.running.decisions.is_degraded = False
    assert (await place.get("Observation/pulse")).status_code == 200
    assert (len(place.log("ann")), len(place.running.journal)) == (8, 0)


@pytest.mark.slow
async def test_a_list_of_more_patients_than_the_window_has_nonces_for_is_complete(place: Place) -> None:
    await place.get("Location")  # The reader's first request registers her on the chain.
    names = [f"p{number:03}" for number in range(NONCE_WINDOW // LANES + 30)]
    for name in names:
        admit(place, name)
    before = rounds(place)
    answer = await place.get(f"{WARD}&_count={len(names)}")
    assert (found(answer), warnings(answer)) == ([f"stay-{name}" for name in names], [])
    assert ({len(place.log(name)) for name in names}, rounds(place) - before) == ({1}, 2)


async def test_a_long_submission_waits_only_once_for_a_chain_that_does_not_decide(place: Place) -> None:
    key, chain, sent = SigningKey(bytes(32)), place.chain, list[Sequence[bytes]]()
    signed = [
        sign(chain.chain, key, nonce, chain.now_ms, [revoke_consent(bytes(16))])
        for nonce in (1 + NONCE_WINDOW, 1, 1 + LANES)
    ]

    async def submit(wave: Sequence[bytes]) -> list[Outcome]:
        sent.append(wave)
        return [Unavailable("no quorum")] * len(wave)

    assert [type(one) for one in await send(signed, submit)] == [Unavailable] * 3
    assert sent == [signed[1:]]
