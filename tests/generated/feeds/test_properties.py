"""The privacy test's two properties of writes. They are judged by the server's records, without a model of consent."""

import json

import pytest

from p2pledger.custodian.ingest.label_settings import DEFAULTS, NEW_DEFAULTS
from p2pledger.health.consent.restrictions import ChartPart
from p2pledger.records.version_history import last_versions
from tests.generated.feeds.day import RESTRICTED, Restriction, by_number, day, name_of, patient, stay_in_a_vault
from tests.support.health.world import PID
from tests.unit.gateway.labels.test_belonging import restrict_part
from tests.unit.gateway.place import place_in
from tests.unit.gateway.vaults import SYSTEM, vault_place
from tests.unit.gateway.writes.test_feeds import program
from tests.unit.gateway.writes.test_overlay_write import FIRST, send

pytestmark = pytest.mark.slow

_LONG_RUN = [pytest.param(seed, 4, marks=pytest.mark.extended("privacy")) for seed in range(1, 11)]


@pytest.mark.parametrize(("seed", "beds"), [(0, 2), *_LONG_RUN])
async def test_a_confirmed_write_reads_back_as_sent_and_a_repeat_changes_nothing(tmp_path, seed, beds):
    """Each message comes from an undeclared program, which may be refused, and then from a source, which may not."""
    async with place_in(tmp_path) as place:
        server, consents = place.behind, {}
        for number in range(beds):
            place.patient(f"p{number}")
            server.put(patient(number) | FIRST | {"id": f"p{number}"})
            consents[f"p{number}"] = place.consent(f"p{number}")
        other, source, outcomes = program(place, "lab", "system/*.cruds"), program(place), set()

        def records():
            return [one.resource for one in server.records.values()]

        for step in day(seed, beds):
            if isinstance(step, Restriction):
                (found,) = (one for one in records() if name_of(one) == name_of(step.record))
                if found["resourceType"] == "Patient":
                    place.revoke(found["id"], consents[found["id"]])
                else:
                    server.put(found | {"meta": found["meta"] | {"security": [RESTRICTED]}})
                continue
            expected, is_stored = by_number(records()), False
            for one in step.records:
                expected[name_of(one)] = one | {"labels": expected.get(name_of(one), {}).get("labels", [])}
            for token in (other, source, other, source):
                before = records()
                answer = await send(place, step.method, step.path, step.body, **token, **step.headers)
                assert answer.is_success or (token is other and answer.is_client_error), (step, answer.text)
                if is_stored or not answer.is_success:
                    assert records() == before, step
                else:
                    assert by_number(records()) == expected, step
                is_stored |= answer.is_success
                outcomes.add((token is source, answer.is_success))
        assert outcomes == {(True, True), (False, True), (False, False)}


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(one, marks=pytest.mark.extended("privacy")) for one in range(1, 11))]
)
async def test_the_same_holds_in_a_vault(tmp_path, seed):
    (tmp_path / DEFAULTS).write_bytes(NEW_DEFAULTS)
    async with vault_place(tmp_path, 4, sample=False) as place:
        place.hospital.staff("dr-weber,physician,,", "feed,clerk,,")
        vault, other, source, outcomes = place.hospital.ward.vault, (), ("feed", "system/*.cu"), set()

        def records():
            found = [json.loads(vault.open_entry(*one)) for one in last_versions(vault.chart(PID))]
            assert len({*map(name_of, found)}) == len(found), "two records have the same number"
            return {name_of(one): one for one in found}

        def content(record):
            return record | {"id": None, "meta": record.get("meta", {}).get("security")}

        for step in stay_in_a_vault(seed, f"Patient?identifier={SYSTEM}|ann"):
            if isinstance(step, Restriction):
                if step.record["resourceType"] == "Patient":
                    restrict_part(place, ChartPart())
                else:
                    await place.take(records()[name_of(step.record)] | {"meta": {"security": [RESTRICTED]}})
                continue
            (sent,), expected, is_stored = step.records, {name: content(x) for name, x in records().items()}, False
            kept = {"meta": expected.get(name_of(sent), {}).get("meta"), "subject": {"reference": "Patient/ann"}}
            expected[name_of(sent)] = content(sent) | kept
            for who in (other, source, other, source):
                before = {*vault.batches()}
                answer = await place.ask(step.method, step.path, step.body, *who, **step.headers)
                assert answer.is_success or (who is other and answer.is_client_error), (step, answer.text)
                if is_stored or not answer.is_success:
                    assert {*vault.batches()} == before, step
                else:
                    assert {name: content(one) for name, one in records().items()} == expected, step
                is_stored |= answer.is_success
                outcomes.add((who is source, answer.is_success))
        assert outcomes == {(True, True), (False, True), (False, False)}
