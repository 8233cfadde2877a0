"""A wrong row in the identifier table does not put another person's records into a chart."""

import pytest

from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.patients.index import PeopleTable, Person
from p2pledger.gateway.federation import discovery
from p2pledger.gateway.federation.discovery import Demographics
from p2pledger.gateway.sources.table_links import TableLinks
from p2pledger.gateway.sources.vault import VaultCustodian
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.wire.discovery_wire import ConfirmChart
from tests.support.health.world import BERG
from tests.support.ledger.ledger import id16
from tests.unit.gateway.sources.test_merged_chart import NEWEST_FIRST, SEARCH, fill
from tests.unit.gateway.sources.test_vault_ids import BEN, about, bundle, statuses, two_charts
from tests.unit.gateway.two_hospitals import lakeside, matches, person, warnings
from tests.unit.gateway.vaults import SYSTEM, finding

pytestmark = pytest.mark.slow


async def test_another_members_patient_with_another_birth_date_is_not_merged(place):
    async with lakeside(place, people="urn:city", identifiers=()) as lake:
        fill(place, lake)
        there = place.people["17"]
        PeopleTable(lake.tables).enter({("urn:city", "ann"): Person(there.organisation, there.did)})
        place.behind.put(person("17", "756.9", born="1955-05-05"))
        assert warnings(await lake.get(SEARCH)) == [], "a closed chart reveals nothing"
        place.consent("17", to=lake.home)
        lines, answer = len(place.log("17")), await lake.get(SEARCH)
        assert matches(answer) == ["2", "1"] and "cannot confirm" in warnings(answer)[0]
        assert len(place.log("17")) == lines
        place.behind.put(person("17", "756.9"))
        answer = await lake.get(SEARCH)
        assert (matches(answer), warnings(answer)) == (NEWEST_FIRST, [])


async def test_the_gateway_compares_for_a_member_that_cannot(place, monkeypatch):
    monkeypatch.setattr(discovery, "BY_PID", "unknown to release 0.4.0")
    async with lakeside(place, people="urn:city", identifiers=()) as lake:
        fill(place, lake)
        there = place.people["17"]
        PeopleTable(lake.tables).enter({("urn:city", "ann"): Person(there.organisation, there.did)})
        place.behind.put(person("17", "756.9", born="1955-05-05"))
        place.consent("17", to=lake.home)
        answer = await lake.get(SEARCH)
        assert matches(answer) == ["2", "1"] and "cannot confirm" in warnings(answer)[0]
        place.behind.put(person("17", "756.9"))
        answer = await lake.get(SEARCH)
        assert (matches(answer), warnings(answer)) == (NEWEST_FIRST, [])


@pytest.mark.parametrize("side", ["ours", "theirs"])
async def test_a_missing_birth_date_confirms_nothing(place, side):
    async with lakeside(place, people="urn:city", identifiers=()) as lake:
        fill(place, lake)
        there = place.people["17"]
        PeopleTable(lake.tables).enter({("urn:city", "ann"): Person(there.organisation, there.did)})
        server, name = (lake.behind, "ann") if side == "ours" else (place.behind, "17")
        server.put({"resourceType": "Patient", "id": name})
        place.consent("17", to=lake.home)
        for _ in range(2):
            answer = await lake.get(SEARCH)
            assert matches(answer) == NEWEST_FIRST
            assert ["could not be compared" in one for one in warnings(answer)] == [True]


class OlderVault:
    def __init__(self, links):
        self.links = links

    async def ask(self, address, question, *more):
        if isinstance(question, ConfirmChart):
            raise Rejected(Code.E_FORMAT, "release 0.4.0")
        return await self.links.ask(address, question, *more)


@pytest.mark.parametrize(
    ("is_older", "born", "shown", "warning"),
    [
        (False, "1980", ["ann", "ben"], None),
        (False, "1980-03-02", ["ann"], "has another birth date"),
        (False, None, ["ann", "ben"], "has not confirmed"),
        (True, "1980-02-03", ["ann", "ben"], None),
        (True, "1980-03-02", ["ann"], "has another birth date"),
        (True, None, ["ann", "ben"], "has not confirmed"),
    ],
)
async def test_vault_mode_compares_with_the_own_vault(tmp_path, is_older, born, shown, warning):
    """The same vault stands in for another custodian's, where Ann's row leads to Ben."""

    def chart(patient, _):
        date = "1980-02-03" if patient == "ann" else born
        return bundle(finding(patient, **about(patient)), *([person(patient, patient, born=date)] if date else []))

    async with two_charts(tmp_path, chart=chart) as place:
        reader, own = place.writing.records, place.custodian
        PeopleTable(place.hospital.dispatcher.staff.tables).enter({("urn:tal", "ann"): Person(own.organisation, BEN)})
        other = CustodianClient(OlderVault(own.links) if is_older else own.links, own.address, own.organisation)
        links = TableLinks.to_vault(Demographics(reader.directory, None), other, "urn:tal", 600)
        reader.vaults.append(VaultCustodian(other, "Tal", "urn:tal", is_foreign=True, links=links))
        answer = await place.ask("GET", "Observation?patient=ann")
        assert sorted(matches(answer)) == shown
        assert [warning in one for one in warnings(answer)] == [True] * bool(warning)
        assert await statuses(place, "Observation/ben?patient=ann") == [200 if "ben" in shown else 404]


async def test_a_patient_who_has_no_chart_with_us_is_not_said_to_have_a_closed_one(place):
    async with lakeside(place, people="urn:city", identifiers=()) as lake:
        fill(place, lake)
        there = place.people["17"]
        PeopleTable(lake.tables).enter({("urn:city", "visitor"): Person(there.organisation, there.did)})
        place.consent("17", to=lake.home)
        answer = await lake.get("Condition?patient=visitor")
        assert matches(answer) == [] and not any("No consent" in one for one in warnings(answer))


async def test_vault_mode_says_that_the_own_chart_is_closed(tmp_path):
    """The same vault stands in for another custodian's, where the rows lead to Ben. Cem has allowed nothing."""
    async with two_charts(tmp_path, chart=lambda name, _: bundle(finding(name, **about(name)))) as place:
        reader, own = place.writing.records, place.custodian
        rows = {("urn:tal", name): Person(own.organisation, BEN) for name in ("cem", "visitor")}
        place.hospital.ward.chain.register("cem", "patient", BERG, "Berg")
        rows[SYSTEM, "cem"] = Person(own.organisation, id16("cem"))
        PeopleTable(place.hospital.dispatcher.staff.tables).enter(rows)
        other = CustodianClient(own.links, own.address, own.organisation)
        reader.vaults.append(VaultCustodian(other, "Tal", "urn:tal", is_foreign=True))
        closed, unknown = [await place.ask("GET", f"Observation?patient={name}") for name in ("cem", "visitor")]
        assert (matches(closed), ["No consent allows" in one for one in warnings(closed)]) == (["ben"], [True])
        assert (matches(unknown), warnings(unknown)) == (["ben"], [])
        assert await statuses(place, "Condition?patient=cem", "Condition?patient=visitor") == [403, 200]
