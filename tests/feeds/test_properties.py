"""The privacy test's two properties of writes. They are judged by the server's records, without a model of consent."""

import pytest

from tests.feeds.day import RESTRICTED, Restriction, by_number, day, name_of, patient
from tests.unit.gateway.place import place_in
from tests.unit.gateway.test_feeds import program
from tests.unit.gateway.test_overlay_write import FIRST, send

_LONG_RUN = [pytest.param(seed, 4, marks=pytest.mark.extended("privacy")) for seed in range(1, 11)]


@pytest.mark.slow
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
