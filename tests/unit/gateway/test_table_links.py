"""A wrong row in the identifier table does not put another person's records into a chart."""

from types import SimpleNamespace

import pytest

from p2pledger.custodian.service.patient_index import PeopleTable, Person
from p2pledger.gateway.errors import TOO_SLOW
from p2pledger.gateway.sources.remote import DOUBTFUL
from p2pledger.gateway.sources.table_links import TableLinks
from p2pledger.gateway.sources.vault import VaultReader
from p2pledger.http.errors import RequestError
from tests.unit.gateway.test_merged_chart import NEWEST_FIRST, SEARCH, fill
from tests.unit.gateway.two_hospitals import lakeside, matches, person, warnings
from tests.unit.gateway.vaults import vault_place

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


async def test_a_vault_compares_too_and_an_outage_is_said(tmp_path, monkeypatch):
    async with vault_place(tmp_path, sample=False) as place:
        await place.take(person("ann", "756.1"))
        place.hospital.ward.chain.tick()
        reader, queries, search = place.writing.records, [], VaultReader.search
        monkeypatch.setattr(VaultReader, "search", lambda *given: queries.append(given[1]) or search(*given))
        await place.ask("GET", "Patient?_id=ann")

        async def check(born):
            async def read(*_):
                if born is None:
                    raise RequestError(TOO_SLOW)
                return SimpleNamespace(resource_type="Patient", resource={"birthDate": born})

            links = TableLinks.to_vault(reader.vaults[0], reader.directory, SimpleNamespace(read=read))
            return await links.check(queries[0], "ann", 60)

        assert await check("1980-02-03") == await check("1980") == await check("") == []
        assert "could not be compared" in (await check(None))[0]
        with pytest.raises(RequestError) as refused:
            await check("1980-03-02")
        assert refused.value.fault is DOUBTFUL
