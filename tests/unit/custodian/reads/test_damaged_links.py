"""No loss, replacement or failover shows a record that the intact vault hides, in her chart or a former duplicate's."""

import json
from contextlib import asynccontextmanager, nullcontext
from types import SimpleNamespace

import pytest

from p2pledger.custodian.failover.failover import FailoverReplica
from p2pledger.custodian.failover.replica_handover import FailoverUpdater
from p2pledger.custodian.patients.reviews import Review, ReviewRows
from p2pledger.custodian.reads.chart_wholes import ChartWholes
from p2pledger.custodian.service.database import Tables
from p2pledger.gateway.upstream.notices import IN_DOUBT
from p2pledger.health.consent.restrictions import ChartPart
from p2pledger.health.enrolment.merges import PatientSeparate
from p2pledger.health.fhir.compartments import class_of
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.records.consent_names import names_of
from p2pledger.records.version_history import last_versions
from p2pledger.records.wholes import Whole
from p2pledger.records.wire.custodian_wire import ListAllowed
from p2pledger.records.wire.service import Caller
from p2pledger.records.wire.wire import BriefIdentities
from tests.support.client.readers import CUSTODIAN, PHYSICIAN
from tests.support.custodian.stage import PARTNER
from tests.support.health.world import PATIENT
from tests.unit.custodian.reads.test_chart_wholes import by_ingest, without
from tests.unit.gateway.disclosure.test_care import admit
from tests.unit.gateway.disclosure.test_upstream_consents import to
from tests.unit.gateway.labels.test_belonging import number, restrict, restrict_part, shown
from tests.unit.gateway.labels.test_merged_labels import PIDS, take, under
from tests.unit.gateway.labels.test_other_charts import OWN, TIED, VISIT
from tests.unit.gateway.labels.test_stay_copies import erase
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.vaults import vault_place

pytestmark = pytest.mark.slow
ANN, TWIN = PIDS["ann"], PIDS["twin"]
OF_ANN = [
    under("ann", "Encounter/visit", identifier=[number("V")]),
    under("ann", "Encounter/ward", identifier=[number("X")], partOf=VISIT),
    under("ann", "DiagnosticReport/report", encounter=VISIT, result=[to("Observation/listed")]),
    under("ann", "ServiceRequest/order", encounter=VISIT),
    under("ann", "Observation/ordered", basedOn=[to("ServiceRequest/order")], hasMember=[to("Observation/part")]),
    under("ann", "Observation/part"),
]
OF_TWIN = [
    *(one for one in TIED if one["id"] != "listed"),
    under("twin", "Observation/listed", hasMember=[to("Observation/member")]),
    under("twin", "Observation/member"),
    under("twin", "Flag/flag", encounter=VISIT),
    under("twin", "Encounter/refiled-ward", identifier=[number("X")], partOf=to("Encounter/own")),
    under("twin", "Observation/of-ward", encounter=to("Encounter/refiled-ward")),
]
HIDDEN = {one["id"] for one in (*OF_ANN, *OF_TWIN)}
_HIDDEN_VISIT = Whole(frozenset([CUSTODIAN.handle(ANN, "encounter", "Encounter/visit")]))


@asynccontextmanager
async def separated(folder, *, is_by_patient=False):
    """Ann hides a visit, some of whose records were filed under her former duplicate. Each has its own batch."""
    async with vault_place(folder, 4, sample=False) as place:
        chain, patients = place.hospital.ward.chain, place.hospital.dispatcher.patients
        await admit(place, folder, "twin", OWN)
        for one in OF_ANN:
            await take(place, "ann", one)
        await patients.decide(ANN, TWIN, is_merged=True)
        for one in OF_TWIN:
            await take(place, "twin", one)
        if is_by_patient:
            assert chain.submit(PATIENT, PatientSeparate(ANN, TWIN)) == Code.OK
        else:
            await patients.decide(ANN, TWIN, is_merged=False)
        chain.tick()
        restrict(place, "Encounter/visit")
        yield place


def records(place):
    """Return the manifest and the entry of each record's latest version, by its id."""
    latest = (one for pid in (ANN, TWIN) for one in last_versions(place.hospital.ward.vault.chart(pid)))
    return {entry.fhir_id: (manifest, entry) for manifest, entry in latest}


def visible(place, *, lacks_links=False, can_decrypt=True):
    links = ChartWholes(place.hospital.ward.vault, can_decrypt=can_decrypt)
    withheld = {*links.of(ANN, _HIDDEN_VISIT, lacks_links=lacks_links)}
    withheld.update(links.across(TWIN, ANN, _HIDDEN_VISIT, CUSTODIAN, lacks_links=lacks_links))
    return {name for name, (manifest, entry) in records(place).items() if manifest.ref(entry.index) not in withheld}


async def test_no_lost_file_or_batch_uncovers_a_record(tmp_path):
    async with separated(tmp_path) as place:
        assert visible(place) == {one["id"] for one in OWN}
        for name, (manifest, entry) in records(place).items():
            with without(place, entry.object):
                assert not visible(place) & HIDDEN, name
                assert {"pulse", "nuts"} - {name} <= visible(place) or entry.resource_type == "Encounter", name
            with without(place, manifest.batch_id):
                assert not visible(place, lacks_links=True) & HIDDEN, name
        with without(place, records(place)["visit"][0].batch_id):
            answer = await place.ask("GET", "Patient/twin/$everything")
            assert shown(answer) == {"nuts"} and IN_DOUBT in answer.text


@pytest.mark.parametrize("name", ["AllergyIntolerance/0b9a7c52-3f1e-4d6a-9c1b-2a7e5d4c3b1a", "Immunization/7"])
async def test_no_loss_uncovers_a_hidden_record_that_was_moved_to_the_duplicate(tmp_path, name):
    async with vault_place(tmp_path, 4, sample=False) as place:
        await admit(place, tmp_path, "twin", OWN)
        for patient in ("ann", "twin"):
            await take(place, patient, under(patient, name, identifier=[number("R")]))
        vault, moved = place.hospital.ward.vault, name.partition("/")[2]
        handles = names_of(CUSTODIAN, ANN, [*vault.chart(ANN)]).handles
        hidden = Whole(
            records=frozenset([handles[f"record/{name}"]]), compartments=frozenset([handles[f"copies/{name}"]])
        )
        ((manifest, entry),) = (one for one in last_versions(vault.chart(ANN)) if one[1].fhir_id == moved)
        refs = {one: held.ref(its.index) for one, (held, its) in records(place).items()}

        def withheld(custodian=CUSTODIAN, *, lacks_links=False):
            links = ChartWholes(vault, can_decrypt=custodian is not None)
            found = links.across(TWIN, ANN, hidden, custodian, lacks_links=lacks_links)
            return {one for one in (moved, "nuts") if refs[one] in found}

        assert withheld() == withheld(None, lacks_links=True) == {moved}
        with without(place, entry.object):
            assert withheld() == {moved}
        with without(place, manifest.batch_id):
            assert withheld(lacks_links=True) == {moved}


async def test_a_replaced_visit_stays_withheld_if_the_damaged_versions_batch_is_lost(tmp_path):
    async with separated(tmp_path) as place:
        manifest, entry = records(place)["refiled"]
        with without(place, entry.object):
            await by_ingest(place, under("twin", "Encounter/refiled"), "twin", TWIN)
        with without(place, manifest.batch_id):
            assert not visible(place, lacks_links=True) & HIDDEN


@pytest.mark.parametrize("names", [("by-id", "by-number", "flag", "listed", "ordered"), ("visit", "report", "refiled")])
async def test_a_damaged_record_can_be_replaced_and_keeps_its_links(tmp_path, names):
    async with separated(tmp_path) as place:
        for name in names:
            manifest, entry = records(place)[name]
            holder = "ann" if manifest.pid == ANN else "twin"
            bare = under(holder, f"{entry.resource_type}/{name}", language="de")
            with without(place, entry.object):
                await by_ingest(place, bare, holder, manifest.pid)
                stored = json.loads(place.hospital.ward.vault.open_entry(*records(place)[name]))
                assert {**stored, "meta": None} == bare | {"meta": None}
                assert not visible(place) & HIDDEN, name
            await by_ingest(place, bare | {"language": "fr"}, holder, manifest.pid)
            assert visible(place) == {one["id"] for one in OWN}, name
        assert not visible(place, lacks_links=True, can_decrypt=False) & HIDDEN


async def test_a_damaged_record_can_be_filed_under_the_twins_own_visit(tmp_path):
    async with separated(tmp_path) as place:
        with without(place, records(place)["by-id"][1].object):
            await by_ingest(place, under("twin", "Observation/by-id", encounter=to("Encounter/own")), "twin", TWIN)
        assert shown(await place.ask("GET", "Observation?patient=twin")) == {"pulse", "unclear", "by-id"}


async def test_a_damaged_record_cannot_leave_a_hidden_class(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        result = under(
            "ann", "Observation/result", category=[{"coding": [{"system": "urn:kind", "code": "laboratory"}]}]
        )
        await take(place, "ann", result)
        entry = records(place)["result"][1]
        restrict_part(place, ChartPart(classes=(CUSTODIAN.handle(ANN, "class", entry.resource_class),)))
        with without(place, entry.object):
            with pytest.raises(InvalidInput, match="changes the category of a damaged record"):
                await by_ingest(place, result | {"category": []})
            await by_ingest(place, result | {"status": "amended"})
        assert records(place)["result"][1] != entry


async def test_a_damaged_result_keeps_a_further_category_that_is_hidden(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        kinds = [{"coding": [{"system": "urn:kind", "code": one}]} for one in ("vital-signs", "laboratory")]
        result = under("ann", "Observation/result", category=kinds)
        await take(place, "ann", result, under("ann", "Observation/pulse", category=kinds[:1]))
        hidden = class_of(result | {"category": kinds[1:]})
        restrict_part(place, ChartPart(classes=(CUSTODIAN.handle(ANN, "class", hidden),)))
        with without(place, records(place)["result"][1].object):
            await by_ingest(place, result | {"category": kinds[:1]})
            assert shown(await place.ask("GET", "Observation?patient=ann")) == {"pulse"}
        await take(place, "ann", under("ann", "Flag/new"))
        assert shown(await place.ask("GET", "Observation?patient=ann")) == {"pulse"}


@pytest.mark.parametrize(("rules", "is_lost"), [(1, False), (4, True)])
async def test_a_copy_under_another_visit_is_hidden_only_if_a_loss_has_caused_it(tmp_path, rules, is_lost):
    """Protocol version 1 stores an ordinary correction as a second copy too."""
    async with vault_place(tmp_path, rules, sample=False) as place:
        allergy = under("ann", "AllergyIntolerance/nuts", encounter=VISIT)
        for one in (under("ann", "Encounter/visit"), under("ann", "Encounter/other"), allergy):
            await by_ingest(place, one)
        if is_lost:
            restrict(place, "Encounter/visit")
        with without(place, records(place)["nuts"][0].batch_id) if is_lost else nullcontext():
            await by_ingest(place, allergy | {"encounter": to("Encounter/other")})
        vault = place.hospital.ward.vault
        withheld = ChartWholes(vault, can_decrypt=True).of(ANN, _HIDDEN_VISIT)
        copies = (one for one in last_versions(vault.chart(ANN)) if one[1].fhir_id == "nuts")
        is_hidden = {entry.encounter: manifest.ref(entry.index) in withheld for manifest, entry in copies}
        assert is_hidden == {"visit": True, "other": is_lost}


async def test_repeating_the_ingest_of_a_lost_batch_leaves_the_loss_to_the_repair(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        await by_ingest(place, allergy := under("ann", "AllergyIntolerance/nuts"))
        with without(place, records(place)["nuts"][0].batch_id):
            with pytest.raises(Rejected, match="vault repair --restore"):
                await by_ingest(place, allergy)
            assert await place.hospital.dispatcher.lost.may_lack_batch(place.hospital.ledger, ANN)
        assert shown(await place.ask("GET", "AllergyIntolerance?patient=ann")) == {"nuts"}


async def test_the_later_versions_of_a_lost_record_are_left_out_too(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        metas = {"versionId": "2", "source": "https://lab.example/fhir"}, {"versionId": "1"}
        versions = (under("ann", "Observation/result", meta=one) for one in metas)
        history = {"resourceType": "Bundle", "type": "history", "entry": [{"resource": one} for one in versions]}
        await by_ingest(place, history)
        first, second = (one.batch_id for one in place.hospital.ward.vault.chart(ANN))
        with without(place, first), without(place, second), pytest.raises(Rejected, match="vault repair"):
            await by_ingest(place, history)
        assert len([*place.hospital.ward.vault.chart(ANN)]) == 2


async def test_a_lost_relabelling_holds_up_no_ingest_and_shows_nothing(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        await by_ingest(place, under("ann", "Observation/load", encounter=to("Encounter/clinic")))
        await by_ingest(place, clinic := under("ann", "Encounter/clinic", **HIV))
        with without(place, records(place)["load"][0].batch_id):
            before = records(place)["clinic"]
            await by_ingest(place, clinic | {"status": "finished"})
            assert records(place)["clinic"] != before
            assert '"load"' not in (await place.ask("GET", "Observation?patient=ann")).text


async def test_an_update_of_a_record_in_a_lost_batch_is_to_be_repeated(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        place.hospital.staff("dr-weber,physician,,", "feed,clerk,,")
        await take(place, "ann", result := under("ann", "Observation/result"))

        async def status(name):
            sent = result | {"id": name, "status": "amended"}
            return (await place.ask("PUT", f"Observation/{name}", sent, "feed", "system/*.cu")).status_code

        with without(place, records(place)["result"][0].batch_id):
            assert await status("result") == 503
        assert (await status("result"), await status("other")) == (200, 404)


async def test_a_separation_by_the_patient_binds_updates_and_erasures_too(tmp_path):
    async with separated(tmp_path, is_by_patient=True) as place:
        await by_ingest(place, under("twin", "Observation/listed", status="amended"), "twin", TWIN)
        assert shown(await place.ask("GET", "Observation?patient=twin")) == {"pulse", "unclear"}
        with pytest.raises(InvalidInput, match="were once merged"):
            await erase(place, tmp_path, "report")


class Replica:
    """A failover replica that has all of the vault's files."""

    def __init__(self, place, folder):
        hospital, self.is_old = place.hospital, False
        tables, vault = Tables(folder / "replica.db", CUSTODIAN), hospital.ward.vault
        self._replica = FailoverReplica(vault.store, tables, lambda: hospital.ledger, hospital.judge)
        self._place, own = place, hospital.dispatcher.lost.tables
        self._updater = FailoverUpdater(vault, own, [PARTNER.public], lambda: hospital.ward.chain.now_ms)

    async def brief(self):
        async def ask(update, _):
            if self.is_old and isinstance(update, BriefIdentities):
                raise Rejected(Code.E_FORMAT, "unknown tag")
            return await self._replica.learn(update)

        await self._updater.brief(SimpleNamespace(address=SimpleNamespace(name="Tal"), ask=ask))

    async def listed(self, pid=TWIN):
        caller = Caller(PHYSICIAN.signing.public, None, PARTNER.public)
        reply = await self._replica.answer(caller, ListAllowed(PHYSICIAN.organisation, pid, "TREAT"))
        refs = {one.ref for part in reply.parts for one in part.records}
        return {name for name, (manifest, entry) in records(self._place).items() if manifest.ref(entry.index) in refs}


async def test_a_failover_replica_withholds_what_a_former_duplicate_hides(tmp_path):
    async with separated(tmp_path) as place:
        await (replica := Replica(place, tmp_path)).brief()
        assert await replica.listed() == {"nuts"}


async def test_a_failover_replica_withholds_a_result_whose_hidden_class_is_the_first_of_no_record(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        kinds = [{"coding": [{"system": "urn:kind", "code": one}]} for one in ("vital-signs", "laboratory")]
        await take(
            place, "ann", under("ann", "Observation/result", category=kinds), under("ann", "AllergyIntolerance/nuts")
        )
        restrict_part(place, ChartPart(classes=(CUSTODIAN.handle(ANN, "class", "laboratory"),)))
        await (replica := Replica(place, tmp_path)).brief()
        assert await replica.listed(ANN) == {"nuts"}


async def test_a_failover_replica_applies_inherited_restrictions_until_the_review_ends(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        await admit(place, tmp_path, "twin", OWN)
        await take(place, "ann", OF_ANN[0])
        restrict(place, "Encounter/visit")
        tables, everything = place.hospital.dispatcher.lost.tables, {one["id"] for one in OWN}
        with tables.transaction() as rows:
            ReviewRows(rows).add(Review(TWIN, ANN, "earlier number"), inherits=True)
        (replica := Replica(place, tmp_path)).is_old = True
        for _ in range(2):
            await replica.brief()
        assert await replica.listed() == everything  # Release 0.4.0 still gets its keys.
        await (replica := Replica(place, tmp_path)).brief()
        assert await replica.listed() == set()
        with tables.transaction() as rows:
            ReviewRows(rows).tell_apart(TWIN, ANN, "a clerk")
        await (replica := Replica(place, tmp_path)).brief()  # The custodian's service has restarted.
        assert await replica.listed() == everything
