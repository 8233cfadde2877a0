"""A gateway gets label tables and role limits from its custodian, and its own copies still count."""

import pytest
import trio

from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.gateway.hospital_rules import GatewayRules
from p2pledger.primitives.errors import ConfigError, Unavailable
from p2pledger.records.wire.rules_wire import PART_BYTES
from p2pledger.service.role_limits import RoleLimitsSection, RoleLimitTable, store_role_limits
from tests.unit.gateway.place import ids, observation, place_in

pytestmark = pytest.mark.slow
TABLE = "system,code,label\nhttp://loinc.org,8867-4,HIV\n"


def only(*types):
    return RoleLimitTable(roles={"physician": RoleLimitsSection(types)})


async def test_a_running_gateway_follows_the_home_and_outlasts_a_broken_table(tmp_path):
    async with place_in(tmp_path) as place:
        rules, table = (
            place.running.rules,
            place.folder / "labels/own.csv",
        )  # The gateway reads its own only at the start.
        place.patient("ann", observation("pulse"), observation("weight", "29463-7"))
        place.consent("ann")
        assert len(ids(await place.get("Observation?patient=ann"))) == 2
        filler = "".join(f"urn:{'x' * 200},c{number},N\n" for number in range(PART_BYTES // 200))
        for text in (TABLE + filler, TABLE.replace("HIV", "no label")):
            table.write_text(text)
            await rules.refresh()
            assert ids(await place.get("Observation?patient=ann")) == ["weight"]
        with pytest.raises(ConfigError, match=r"last label tables.*own\.csv"):
            await rules.check(uses_labels=True)
        store_role_limits(place.tables, only("Patient"))
        await rules.refresh()
        assert (await place.get("Observation?patient=ann")).status_code == 403
        assert place.asked()["office: GetLabelFile"] <= 4


async def test_own_copies_count_and_are_reported_and_the_homes_survive_an_outage(tmp_path, monkeypatch):
    async with place_in(tmp_path) as place:
        custodian = place.running.directory.custodian
        own = LabellingPolicy.of_files({"labels/own.csv": TABLE.encode()}, tmp_path)
        rules = GatewayRules(custodian, tmp_path, lambda: own, only("Claim"))
        await rules.check(uses_labels=True)
        (place.folder / "labels/own.csv").write_text(TABLE)
        store_role_limits(place.tables, only("Claim"))
        await rules.check(uses_labels=True)
        (place.folder / "labels/own.csv").write_text(TABLE.replace("HIV", "PSY"))
        store_role_limits(place.tables, only("Patient"))
        with pytest.raises(ConfigError, match=r"own\.csv.*\[roles\.physician\]"):
            await rules.check(uses_labels=True)
        assert rules.labels().tables[0] is own.tables[0] and rules.for_reader("a", ["physician"], 0).types == {"Claim"}

        async def down(*_):
            await trio.lowlevel.checkpoint()
            raise Unavailable("down")

        monkeypatch.setattr(custodian.links, "ask", down)
        known, new = (
            GatewayRules(custodian, at, LabellingPolicy, RoleLimitTable()) for at in (tmp_path, tmp_path / "x")
        )
        await known.load(), await new.load()
        assert (len(known.labels().tables), known.for_reader("a", ["physician"], 0).types) == (2, {"Patient"})
        with pytest.raises(Unavailable):
            new.labels()
