"""A vault's answer reflects the present chart and consents, and an unchanged chart costs no new access."""

import pytest

from p2pledger.custodian.client import ChartListing, CustodianClient
from p2pledger.custodian.patients.reviews import Review, ReviewRows
from p2pledger.custodian.service.database import Tables
from p2pledger.health.consent.contracts import ConsentRevoke
from p2pledger.primitives.errors import Code
from p2pledger.wallet.enrolment import objection
from tests.support.client.readers import CUSTODIAN
from tests.support.health.world import BERG, PATIENT, PID
from tests.support.ledger.ledger import id16, key
from tests.unit.gateway.place import ids
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.vaults import finding, vault_place

pytestmark = pytest.mark.slow
SEARCH = "Observation?patient=ann"


@pytest.fixture(params=["with stamps", "old vault service"])
async def place(tmp_path, request, monkeypatch):
    async def without_stamps(client, reader, pid, purpose, stamp, colleague):
        return ChartListing(await client.allowed(reader, pid, purpose))

    if request.param == "old vault service":
        monkeypatch.setattr(CustodianClient, "changed", without_stamps)
    async with vault_place(tmp_path, sample=False) as made:
        await made.take(finding("first"), finding("virus", **HIV))
        yield made


def grant(place, name, **terms):
    chain = place.hospital.ward.chain
    assert chain.grant(consent_id=id16(name), compartments=None, actor_commits=(), **terms) == Code.OK
    chain.tick()


def revoke(place, name):
    assert place.hospital.ward.chain.submit(PATIENT, ConsentRevoke(id16(name), "withdrawn")) == Code.OK
    place.hospital.ward.chain.tick()


async def test_new_records_and_consents_count_at_once_and_hidden_ones_cost_no_access(place):
    chain = place.hospital.ward.chain
    assert ids(await place.ask("GET", SEARCH)) == ["first"]
    accesses = len(chain.log())
    await place.take(finding("virus-2", **HIV))
    assert (ids(await place.ask("GET", SEARCH)), len(chain.log())) == (["first"], accesses)
    await place.take(finding("second"))
    assert (await place.ask("GET", "Observation/second")).status_code == 200
    assert (len(ids(await place.ask("GET", SEARCH))), len(chain.log())) == (2, accesses + 1)
    grant(place, "wider", labels=None)
    assert len(ids(await place.ask("GET", SEARCH))) == 4


async def test_the_first_answer_after_a_consent_is_narrowed_or_ended_is_right(place):
    revoke(place, "consent")
    grant(place, "wide", labels=None)
    assert len(ids(await place.ask("GET", SEARCH))) == 2
    grant(place, "narrow", labels=())
    revoke(place, "wide")
    assert (await place.ask("GET", f"{SEARCH}&_summary=count")).json()["total"] == 1
    assert ids(await place.ask("GET", SEARCH)) == ["first"]
    revoke(place, "narrow")
    assert (await place.ask("GET", "AllergyIntolerance?patient=ann")).status_code == 403


async def test_a_consent_for_one_use_lasts_for_its_access(place):
    revoke(place, "consent")
    grant(place, "once", labels=(), max_uses=1)
    assert [ids(await place.ask("GET", SEARCH)) for _ in range(3)] == [["first"]] * 3


async def test_a_hidden_record_does_not_end_an_access_that_has_used_up_its_consent(place):
    revoke(place, "consent")
    grant(place, "once", labels=(), max_uses=1)
    assert ids(await place.ask("GET", SEARCH)) == ["first"]
    for name in ("virus-2", "virus-3"):
        await place.take(finding(name, **HIV))
        assert ids(await place.ask("GET", SEARCH)) == ["first"]


async def test_an_unknown_id_opens_no_chart_whose_access_has_ended(place):
    chain = place.hospital.ward.chain
    await place.ask("GET", SEARCH)
    accesses = len(chain.log())
    chain.now_ms += 20 * 60_000
    chain.tick()
    assert ((await place.ask("GET", "Observation/unknown")).status_code, len(chain.log())) == (404, accesses)


async def test_a_restriction_that_follows_a_review_ends_an_open_access_and_is_logged_as_a_denial(tmp_path):
    async with vault_place(tmp_path, rules=4, sample=False) as place:
        chain, tables = place.hospital.ward.chain, Tables(tmp_path / "office.db", CUSTODIAN)
        await place.take(finding("first"))
        grant(place, "for all", labels=None)
        assert ids(await place.ask("GET", SEARCH)) == ["first"]
        twin = id16("twin")
        chain.register("twin", "patient", BERG, "Berg")
        assert chain.submit(key("twin"), objection(twin, bytes([1]) * 32, 0)) == Code.OK
        chain.tick()
        with tables.transaction() as rows:
            ReviewRows(rows).add(Review(PID, twin, "split"), inherits=True)
        assert (await place.ask("GET", SEARCH)).status_code == 403
        assert [line.decision for line in chain.log()] == [Code.OK, Code.E_NO_CONSENT]
