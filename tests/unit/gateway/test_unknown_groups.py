"""A reader whose groups cannot be looked up may be in the one that a patient has excluded."""

import pytest
from msgspec.structs import replace

from p2pledger.custodian.service import staff
from p2pledger.custodian.service.staff_credentials import personal_group
from p2pledger.health.consent.contracts import PolicyException
from p2pledger.primitives.errors import Unavailable
from p2pledger.wallet.consents import grant_consent
from tests.unit.gateway.place import HOUR_MS, NO_LEASES, observation, place_in

pytestmark = pytest.mark.slow


async def statuses(place):
    return [(await place.get(f"Observation?patient={name}")).status_code for name in ("ann", "bo", "cy")]


async def exclude(place, name, subject):
    """Exclude a person by a card, which the chain cannot read."""
    patient, now_ms = place.people[name], place.chain.now_ms
    group = personal_group(place.organisation.custodian, subject)
    terms, card = grant_consent(patient, group, (), ["TREAT"], now_ms, now_ms + HOUR_MS, kind="group")
    exception = PolicyException(actor_commits=terms.actor_commits)
    place.submit(patient, replace(terms, actor_commits=(), exceptions=(exception,)))
    await place.running.directory.custodian.keep_card(card)


@pytest.mark.parametrize("outage", ["chain", "custodian service"])
@pytest.mark.parametrize("has_restarted", [True, False])
async def test_an_exclusion_holds_while_the_groups_cannot_be_looked_up(tmp_path, monkeypatch, outage, has_restarted):
    async def fail(_):
        raise Unavailable("down")

    async with place_in(tmp_path, rules=3, leases=NO_LEASES) as place:
        for name in ("ann", "bo", "cy"):
            place.patient(name, observation(f"pulse-{name}"))
        place.consent("ann")
        place.consent("bo")
        await exclude(place, "ann", "dr-weber")
        assert await statuses(place) == [403, 200, 403]
        directory = place.running.directory
        directory._enrolments.clear()
        directory._staff._values.clear()
        if has_restarted:
            directory._groups.clear()
        if outage == "chain":
            place.staff("dr-weber,nurse,")
            monkeypatch.setattr(staff, "REGISTER_WAIT_S", 0.3)
            place.node.is_stuck = True
        else:
            monkeypatch.setattr(type(directory.custodian), "reader", lambda _, account: fail(account))
        assert await statuses(place) == [503 if has_restarted else 403, 200, 403]
