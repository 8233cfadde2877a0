"""After a repair, what was written during the loss is protected as if there had been none, without any command."""

import pytest

from p2pledger.custodian.ingest.label_settings import DEFAULTS, NEW_DEFAULTS
from p2pledger.custodian.reads.lost_records import RESTORES
from p2pledger.health.consent.restrictions import ChartPart
from p2pledger.records.version_history import last_versions
from tests.support.client.readers import CUSTODIAN
from tests.unit.custodian.reads.test_chart_wholes import by_ingest, without
from tests.unit.custodian.reads.test_damaged_links import ANN, TWIN, records
from tests.unit.gateway.disclosure.test_care import admit
from tests.unit.gateway.disclosure.test_upstream_consents import to
from tests.unit.gateway.labels.test_belonging import number, restrict_part, shown
from tests.unit.gateway.labels.test_merged_labels import take, under
from tests.unit.gateway.labels.test_stay_copies import erase, stays
from tests.unit.gateway.labels.test_stays import CARE, DELIRIUM, STAY, TELLING
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.vaults import vault_place

pytestmark = pytest.mark.slow
CLINIC = under("ann", "Encounter/clinic", identifier=[number("V")], **HIV)
LOAD = under("ann", "Observation/load", encounter={"identifier": number("V")})
PULSE = under("ann", "Observation/pulse")


async def by_service(place, resource):
    await take(place, "ann", resource)


async def results(place):
    """Give the service's job a turn, and return the results that a doctor gets."""
    await place.hospital.dispatcher.repaired_labels.relabel_waiting()
    place.hospital.ward.chain.tick()
    return shown(await place.ask("GET", "Observation?patient=ann"))


def gaps(place):
    return place.hospital.dispatcher.repaired_labels.gaps.all()


@pytest.mark.parametrize(
    ("lost", "new", "is_batch", "write"),
    [
        (CLINIC, LOAD, True, by_ingest),
        (CLINIC, LOAD, False, by_service),
        (LOAD, CLINIC, True, by_service),
        (LOAD, CLINIC, False, by_ingest),
        (LOAD | HIV, LOAD | {"status": "amended"}, True, by_ingest),
        (LOAD, LOAD | HIV, True, by_ingest),
    ],
)
async def test_labels_pass_between_a_repaired_record_and_a_new_one(tmp_path, lost, new, is_batch, write):
    async with vault_place(tmp_path, 4, sample=False) as place:
        for one in (PULSE, lost):
            await write(place, one)
        assert not gaps(place)
        manifest, entry = records(place)[lost["id"]]
        with without(place, manifest.batch_id if is_batch else entry.object):
            await write(place, new)
            await place.hospital.dispatcher.repaired_labels.relabel_waiting()
            assert len(gaps(place)) == 1
        assert await results(place) == {"pulse"} and not gaps(place)
        assert "HIV" in {label.upper() for label in records(place)["load"][1].labels}


async def test_a_batch_that_stays_lost_holds_up_no_label(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        for one in (PULSE, CLINIC, other := LOAD | {"id": "other"}):
            await by_ingest(place, one)
        await by_ingest(place, other | {"status": "amended"})
        with without(place, records(place)["other"][0].batch_id):
            with without(place, records(place)["clinic"][0].batch_id):
                await by_ingest(place, LOAD)
            assert await results(place) == {"pulse"} and len(gaps(place)) == 1


async def test_a_visit_whose_heir_has_a_lost_version_can_be_ingested(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        for one in (PULSE, LOAD, LOAD | {"status": "amended"}):
            await by_ingest(place, one)
        with without(place, records(place)["load"][0].batch_id):
            await by_ingest(place, CLINIC)
            assert await results(place) == {"pulse"}
        assert await results(place) == {"pulse"}


async def test_a_merge_with_a_lost_chart_is_taken_up_again(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        dispatcher, vault = place.hospital.dispatcher, place.hospital.ward.vault
        await admit(place, tmp_path, "twin", [under("twin", f"Flag/{one}") for one in range(4)])
        await take(place, "twin", under("twin", "Encounter/clinic", identifier=[number("V")], **HIV))
        await take(place, "ann", PULSE, LOAD)
        with without(place, records(place)["load"][0].batch_id):
            await dispatcher.patients.decide(ANN, TWIN, is_merged=True)
            await dispatcher.merged_labels.relabel_waiting()
            assert not [*vault.chart(ANN)]
        assert await results(place) == {"pulse"}


async def test_a_write_before_the_comparison_of_a_restore_is_taken_up_after_it(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        dispatcher = place.hospital.dispatcher
        await by_ingest(place, PULSE)
        dispatcher.lost.tables.put(RESTORES, {b"the restore": b""})
        await by_ingest(place, LOAD)
        await dispatcher.repaired_labels.relabel_waiting()
        assert [one.name for one in gaps(place)] == [ANN]
        dispatcher.lost.tables.delete(RESTORES, [b"the restore"])
        assert await results(place) == {"pulse", "load"} and not gaps(place)


@pytest.mark.parametrize("is_erased", [False, True])
async def test_a_damaged_record_is_not_awaited_once_it_is_replaced_or_erased(tmp_path, is_erased):
    async with vault_place(tmp_path, 4, sample=False) as place:
        await by_ingest(place, CLINIC)
        place.hospital.ward.vault.store.delete(records(place)["clinic"][1].object)
        await by_ingest(place, PULSE)
        assert len(gaps(place)) == 1
        await (erase(place, tmp_path, "clinic") if is_erased else by_ingest(place, CLINIC | {"status": "finished"}))
        assert await results(place) == {"pulse"} and not gaps(place)


@pytest.mark.parametrize(("code", "is_copy"), [("sodium", True), ("viral load", False)])
async def test_results_without_ids_are_copies_only_if_they_have_the_same_code(tmp_path, code, is_copy):
    async with vault_place(tmp_path, 4, sample=False) as place:
        result = {name: value for name, value in PULSE.items() if name != "id"} | {"identifier": [number("order")]}
        await by_ingest(place, result | {"code": {"text": "sodium"}})
        with without(place, records(place)[None][0].batch_id):
            await by_ingest(place, result | {"code": {"text": code}} | HIV)
        assert len(await results(place)) == (0 if is_copy else 1)


async def test_another_servers_record_with_the_same_id_is_no_copy_and_unties_none(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        ours, theirs = ({"source": f"https://{one}.example/fhir"} for one in ("lab", "practice"))
        await by_ingest(place, LOAD | {"meta": HIV["meta"] | ours})
        with without(place, records(place)["load"][0].batch_id):
            await by_ingest(place, LOAD | {"meta": ours, "language": "de"})
            await by_ingest(place, LOAD | {"meta": theirs, "language": "fr"})
        await results(place)
        answer = await place.ask("GET", "Observation?patient=ann")
        assert [one["resource"]["language"] for one in answer.json()["entry"]] == ["fr"]


async def test_values_in_a_series_are_not_copies(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        result = {name: value for name, value in PULSE.items() if name != "id"} | {"identifier": [number("order")]}
        await by_ingest(place, under("ann", "Flag/flag"))
        await take(place, "ann", result | {"valueInteger": 1} | HIV, result | {"valueInteger": 2})
        with without(place, records(place)["flag"][0].batch_id):
            await by_ingest(place, result | {"valueInteger": 3})
        assert len(await results(place)) == 2


async def test_a_series_that_is_ingested_again_keeps_its_inherited_label(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        result = {name: value for name, value in LOAD.items() if name != "id"} | {"identifier": [number("order")]}
        series = [result | {"valueInteger": one} for one in (1, 2)]
        await take(place, "ann", PULSE, CLINIC)
        await take(place, "ann", *series)
        await by_ingest(place, under("ann", "Encounter/clinic", identifier=[number("V")]))
        with without(place, records(place)[None][0].batch_id):
            await take(place, "ann", *series, under("ann", "Flag/flag"))
        assert await results(place) == {"pulse"}


async def test_a_damaged_result_of_a_panel_still_hides_its_copy(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        result = {name: value for name, value in PULSE.items() if name != "id"} | {"identifier": [number("order")]}
        sodium, potassium = (result | {"code": {"text": one}} for one in ("sodium", "potassium"))
        await take(place, "ann", PULSE, sodium | {"performer": [to("Practitioner/7")]}, potassium)
        manifest = records(place)["pulse"][0]
        with without(place, manifest.batch_id):
            await by_ingest(place, sodium)
        restrict_part(place, _AUTHOR)
        with without(place, manifest.entry(1).object):
            assert "sodium" not in (await place.ask("GET", "Observation?patient=ann")).text


async def test_another_result_of_the_same_order_does_not_untie_two_copies(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        result = {name: value for name, value in PULSE.items() if name != "id"} | {"identifier": [number("order")]}
        await by_ingest(place, result | {"code": {"text": "sodium"}, "performer": [to("Practitioner/7")]})
        restrict_part(place, _AUTHOR)
        with without(place, records(place)[None][0].batch_id):
            await by_ingest(place, result | {"code": {"text": "sodium"}})
        others = [{"resource": result | {"code": {"text": one}}} for one in ("potassium", "chloride")]
        await by_ingest(place, {"resourceType": "Bundle", "type": "collection", "entry": others})
        answer = await place.ask("GET", "Observation?patient=ann")
        assert "potassium" in answer.text and "sodium" not in answer.text


def kinds(*codes):
    return {"category": [{"coding": [{"system": "urn:kind", "code": one}]} for one in codes]}


_LAB = ChartPart(classes=(CUSTODIAN.handle(ANN, "class", "laboratory"),))
_AUTHOR = ChartPart(authors=(CUSTODIAN.handle(ANN, "author", "Practitioner/7"),))


@pytest.mark.parametrize(
    ("part", "hidden", "is_new_hidden"),
    [
        (_LAB, kinds("laboratory"), False),
        (_LAB, kinds("vital-signs", "laboratory"), False),
        (_AUTHOR, {"performer": [to("Practitioner/7")]}, False),
        (_AUTHOR, {"performer": [to("Practitioner/7")]}, True),
        (ChartPart(months=(201901, 201912)), {"effectiveDateTime": "2019-05-01"}, False),
    ],
)
async def test_a_restriction_on_one_copy_hides_the_other(tmp_path, part, hidden, is_new_hidden):
    async with vault_place(tmp_path, 4, sample=False) as place:
        facts = kinds("vital-signs") | {"performer": [to("Practitioner/8")], "effectiveDateTime": "2021-05-01"}
        copies = [LOAD | facts | hidden, LOAD | facts][:: -1 if is_new_hidden else 1]
        for one in (PULSE | facts, copies[0]):
            await by_ingest(place, one)
        with without(place, records(place)["load"][0].batch_id):
            await by_ingest(place, copies[1])
        assert sum(entry.fhir_id == "load" for _, entry in last_versions(place.hospital.ward.vault.chart(ANN))) == 2
        restrict_part(place, part)
        assert await results(place) == {"pulse"}
        assert (await place.ask("GET", "Observation/load")).status_code == 404


async def test_a_period_between_the_dates_of_two_copies_hides_neither(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        await by_ingest(place, LOAD | {"effectiveDateTime": "2018-05-01"})
        with without(place, records(place)["load"][0].batch_id):
            await by_ingest(place, LOAD | {"effectiveDateTime": "2021-05-01"})
        restrict_part(place, ChartPart(months=(201901, 201912)))
        assert await results(place) == {"load"}


_BARE, _REPORT = under("ann", "Observation/load"), under("ann", "DiagnosticReport/report")


@pytest.mark.parametrize(
    ("lost", "new", "later"),
    [
        ([CLINIC, _BARE], [LOAD], []),
        ([_BARE], [LOAD], [CLINIC]),
        ([_REPORT | HIV], [_REPORT | {"result": [to("Observation/load")]}, _BARE], []),
    ],
)
async def test_a_label_passes_through_both_copies(tmp_path, lost, new, later):
    async with vault_place(tmp_path, 4, sample=False) as place:
        await take(place, "ann", PULSE)
        await take(place, "ann", *lost)
        with without(place, records(place)[lost[0]["id"]][0].batch_id):
            await take(place, "ann", *new)
        await place.hospital.dispatcher.repaired_labels.relabel_waiting()
        for one in later:
            await take(place, "ann", one)
        assert await results(place) == {"pulse"}


@pytest.mark.parametrize(("labels", "statuses"), [(HIV, set()), ({}, {"in-progress", "finished"})])
async def test_the_copies_of_a_stay_are_reduced_alike(tmp_path, labels, statuses):
    (tmp_path / DEFAULTS).write_bytes(NEW_DEFAULTS)
    async with vault_place(tmp_path, 4, sample=False) as place:
        await place.take(PULSE, *CARE)
        await place.take(TELLING | labels, DELIRIUM)
        with without(place, records(place)["delirium"][0].batch_id):
            await place.take((TELLING if labels else STAY) | {"status": "finished"})
        await results(place)
        assert {one["status"] for one in await stays(place)} == statuses
