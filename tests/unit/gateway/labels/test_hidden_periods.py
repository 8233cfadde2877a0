"""`consent restrict --months` hides what lasted into the period, on a FHIR server and in a vault (docs/consents.md)."""

from pathlib import Path

import pytest

from p2pledger.cli.consents.restrictions import _parts
from p2pledger.health.consent.restrictions import ChartPart, Restrict
from p2pledger.records.consent_names import Names, names_of
from p2pledger.records.multi_month import MultiMonthRecord, lasting
from p2pledger.wallet.consents import Scope
from tests.support.client.readers import CUSTODIAN
from tests.support.health.world import DAY_MS, PID
from tests.unit.gateway.labels.test_belonging import record, restrict_part, shown
from tests.unit.gateway.place import place_in
from tests.unit.gateway.vaults import vault_place

MARCH = 202203, 202203
STAYS = [
    record(f"Encounter/{name}", period={"start": f"2022-{start}", "end": f"2022-{end}"})
    for name, start, end in (("into", "02-20", "03-20"), ("within", "03-02", "03-04"), ("before", "01-20", "02-20"))
]


def parts_for_march(names: Names | None) -> tuple[ChartPart, ...]:
    scope = Scope((), None, MARCH, (), (), ())
    return _parts(everything=False, compartments=(), scope=scope, records=(), labels=(), visits=(), names=names)


@pytest.mark.slow
async def test_on_a_fhir_server(tmp_path: Path) -> None:
    async with place_in(tmp_path, rules=4) as place:
        place.patient("ann", *STAYS)
        place.consent("ann")
        keys, now_ms = place.people["ann"], place.chain.now_ms
        parts = parts_for_march(names_of(place.organisation.custodian, keys.did, []))
        place.submit(keys, Restrict(b"r" * 16, keys.did, "patient", now_ms, now_ms + DAY_MS, parts=parts))
        assert shown(await place.get("Encounter?patient=ann")) == {"before"}


@pytest.mark.slow
async def test_in_a_vault_also_for_a_stay_that_is_filed_later(tmp_path: Path) -> None:
    async with vault_place(tmp_path, 4, sample=False) as place:
        await place.take(*STAYS)
        chart = [*(vault := place.hospital.ward.vault).chart(PID)]
        restrict_part(place, *parts_for_march(names_of(CUSTODIAN, PID, chart, lasting(vault, chart))))
        await place.take(STAYS[0] | {"id": "late"})
        assert shown(await place.ask("GET", "Encounter?patient=ann")) == {"before"}


def test_without_a_names_file_the_command_says_what_stays_visible(capsys: pytest.CaptureFixture[str]) -> None:
    assert parts_for_march(None) == (ChartPart(months=MARCH),)
    assert "add --names FILE" in " ".join(capsys.readouterr().err.split())


@pytest.mark.slow
async def test_too_many_lasting_records_do_not_prevent_the_restriction(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    many = [MultiMonthRecord((202202, 202203), one.to_bytes(16), None, (), (), None) for one in range(900)]
    async with vault_place(tmp_path, 4, sample=False) as place:
        await place.take(*STAYS[1:])
        restrict_part(place, *parts_for_march(names_of(CUSTODIAN, PID, [*place.hospital.ward.vault.chart(PID)], many)))
        assert shown(await place.ask("GET", "Encounter?patient=ann")) == {"before"}
    assert "4 records that began before these months" in " ".join(capsys.readouterr().err.split())
