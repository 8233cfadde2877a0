"""The desk confirms or undoes a merge of two Patients whose details differ."""

import json

import pytest

from p2pledger.custodian.checks.identities import check_people
from tests.unit.gateway.enrolling import hospital_in, link, person
from tests.unit.gateway.people.test_number_holders import JONES, SMITH
from tests.unit.gateway.place import ids


@pytest.mark.slow
async def test_a_link_between_two_people_is_listed_until_the_desk_decides(tmp_path, monkeypatch):
    async with hospital_in(tmp_path, monkeypatch) as hospital:

        async def listed():
            return [one["reason"] for one in json.loads((await hospital.directory("review")).stdout)][::2]

        async def findings():
            return [one.reason for one in (await check_people(hospital.place.home, None, 0)).findings]

        hospital.has("smith", "jones", "alpha")
        hospital.place.behind.put(person("jones", **JONES))
        hospital.place.behind.put(person("alpha", name=[{"family": "Alpha"}], birthDate="1970"))
        hospital.place.behind.put(person("smith", **SMITH, link=[link("replaces", one) for one in ("jones", "alpha")]))
        assert len(ids(await hospital.pulses("smith"))) == 3 and await listed() == ["doubtful merge"] * 2
        assert "2 merges may have put two people's records into one chart" in await findings()

        await hospital.directory("merge", "Patient/smith", "Patient/alpha")
        await hospital.directory("object", "Patient/jones", *hospital.form())
        await hospital.directory("distinct", "Patient/smith", "Patient/jones", expect=2)
        await hospital.directory("distinct", "Patient/smith", "Patient/jones", *hospital.form())
        assert sorted(ids(await hospital.pulses("smith"))) == ["pulse-alpha", "pulse-smith"] and await listed() == []
        assert (await hospital.pulses("jones")).status_code == 403
        assert not any("merge" in one for one in await findings())
