"""After a restore, no forgotten patient gets a second identity, the glass still breaks, and each can be found again."""

import json
import shutil

import pytest

from p2pledger.custodian.backup.restore_comparison import Comparison, identities_of, restores_of
from p2pledger.custodian.backup.restore_losses import _lost_links, _undone_imports, note_import
from p2pledger.custodian.patients.details import PatientRecord
from p2pledger.custodian.patients.enrolment_hold import EnrolmentHeld, missing_patients
from p2pledger.custodian.patients.index import PeopleTable, Person
from p2pledger.health import state_keys
from p2pledger.health.access import log
from p2pledger.health.consent.blocks import ReaderBlock
from p2pledger.health.enrolment.status import status_of
from p2pledger.node.home.backup_mark import BackupMark, mark_as_copy
from p2pledger.primitives.errors import InvalidInput
from p2pledger.wallet.keyring import Wallet
from tests.unit.gateway.enrolling import MRN, hospital_in, link, person
from tests.unit.gateway.place import ids
from tests.unit.gateway.two_hospitals import NATIONAL, lakeside, matches, warnings

pytestmark = pytest.mark.slow


class Restorable:
    """A hospital whose database can be backed up and restored while everything else stays."""

    def __init__(self, hospital, folder):
        self.hospital, self.place, self.copy = hospital, hospital.place, folder / "copy.db"
        self.file = self.place.home.layout.office_tables

    def back_up(self, *, is_marked=True):
        shutil.copy(self.file, self.copy)
        if is_marked:
            mark_as_copy(self.copy, self.now())

    def restore(self, *, is_whole_home=False):
        if is_whole_home:
            self.file.with_name("office-revision").unlink()
        shutil.copy(self.copy, self.file.with_suffix(".new"))
        self.file.with_suffix(".new").replace(self.file)
        self.place.running.directory._patients._values.clear()

    def now(self):
        return BackupMark(self.place.chain.height, self.place.chain.now_ms)

    def compare(self):
        place, chain = self.place, self.place.chain
        staff_file = place.folder / "staff.csv"
        Comparison(place.tables, place.home.card.organisation, chain.chain, chain.state, staff_file).run(self.now())
        return {one.pid: (one.has_wallet, one.has_restrictions) for one in missing_patients(self.place.tables)}

    def identities(self):
        return len([*self.place.chain.state.scan(state_keys.IDENTITY)])

    async def merge_by_message(self, survivor, duplicate):
        """Apply an A40, and wait for the chain."""
        records = [PatientRecord([(MRN, one)], record_systems=frozenset([MRN])) for one in (survivor, duplicate)]
        return await self.hospital.registry.apply(lambda admissions: admissions.merge(*records))

    async def chart(self, name):
        """Return a patient's results, and whether the answer says that a merged chart is missing."""
        answer = await self.hospital.pulses(name)
        return sorted(matches(answer)), any("merged chart" in one for one in warnings(answer))

    def wallet_patient(self, name, *, blocks):
        organisation = self.place.home.card.organisation
        keys = Wallet(name.encode().ljust(32)).at(organisation)
        self.place.submit(keys, keys.registration("patient", bytes(32)), cosigned=True)
        PeopleTable(self.place.tables).enter(
            {(self.place.running.directory.people, name): Person(organisation, keys.did)}
        )
        if blocks:
            self.place.submit(keys, ReaderBlock(bytes(16), keys.did, "patient", "organisation", organisation, 2**50))
        return keys.did


@pytest.fixture
async def city(tmp_path, monkeypatch):
    async with hospital_in(tmp_path, monkeypatch) as hospital:
        shutil.copy(hospital.place.folder / "staff.csv", hospital.place.home.layout.root / "staff.csv")
        hospital.has("old", "alice", "ann", "twin", "new", "newer")
        assert ids(await hospital.pulses("old")) == ["pulse-old"]
        yield Restorable(hospital, tmp_path)


async def test_a_forgotten_block_holds_and_an_emergency_reaches_her_log(city):
    hospital, state = city.hospital, lambda: city.place.chain.state
    city.back_up()
    alice = city.wallet_patient("alice", blocks=True)
    city.restore()
    before = city.identities()
    assert (await hospital.pulses("alice")).status_code == 403  # before the comparison
    assert city.compare() == {alice: (True, True)}
    assert [(await hospital.pulses(name)).status_code for name in ("alice", "new", "old")] == [403, 403, 200]
    assert (await city.place.get("Observation/pulse-alice")).status_code == 404
    with pytest.raises(EnrolmentHeld):
        await hospital.registry.enrol([(MRN, "alice")])
    assert "patient missing" in str((await hospital.directory("show", "Patient/alice", expect=2)).exception)
    assert city.identities() == before

    assert ids(await hospital.in_emergency("Observation?patient=alice")) == ["pulse-alice"]
    assert (await hospital.in_emergency("Observation/pulse-alice")).status_code == 200
    assert (await hospital.pulses("alice")).status_code == 403
    assert city.identities() == before + 1

    await hospital.directory("dismiss", "--all", "--clerk", "clerk", expect=1)  # She has a restriction.
    await hospital.directory("enrol", "Patient/new", "--clerk", "nobody", expect=2)
    await hospital.directory("enrol", "Patient/new", "--clerk", "clerk")
    assert [(await hospital.pulses(name)).status_code for name in ("new", "newer")] == [200, 403]
    assert (
        json.loads((await hospital.directory("show", "Patient/new")).stdout)["after a restore"] == "enrolled by clerk"
    )

    await hospital.directory("enrol", "Patient/alice", "--pid", alice.hex(), "--clerk", "clerk")
    await hospital.directory("missing")
    await hospital.registry.merge_provisional()
    await hospital.registry.sender.send_all()
    assert [(await hospital.pulses(name)).status_code for name in ("alice", "newer")] == [403, 200]
    (provisional,) = status_of(alice, state()).merged
    assert {log.decode_line(one).purpose for one in log.lines(provisional.pid, state())} == {"BTG"}


@pytest.mark.parametrize("is_marked", [True, False])
async def test_enrolled_patients_and_their_merges_are_found_again(city, is_marked):
    """Without the mark, the enrolments on the chain reveal that the database is old."""
    hospital = city.hospital
    city.wallet_patient("alice", blocks=False)
    city.compare()
    city.back_up(is_marked=is_marked)
    admitted = await hospital.registry.enrol([(MRN, "twin")])
    await hospital.directory("merge", "Patient/ann", "Patient/twin")
    ann, before = hospital.pid("ann"), city.identities()
    city.restore(is_whole_home=True)
    assert city.compare() == {ann: (False, False), admitted: (False, False)}
    assert (await hospital.pulses("new")).status_code == 403
    assert await city.chart("twin") == (["pulse-twin"], True)
    assert {*ids(await hospital.pulses("ann"))} == {"pulse-ann", "pulse-twin"}
    assert (hospital.pid("ann"), hospital.pid("twin"), city.identities()) == (ann, admitted, before)
    assert (await hospital.pulses("new")).status_code == 200
    assert (city.compare(), len(restores_of(city.place.tables))) == ({}, 1)


@pytest.mark.parametrize("is_written_first", [False, True])
async def test_a_database_that_was_copied_back_by_hand_is_noticed_although_only_wallets_are_newer(
    city, is_written_first
):
    city.compare()
    compared = city.now()
    city.back_up(is_marked=False)
    alice = city.wallet_patient("alice", blocks=True)
    city.restore()
    for number in range(3 * is_written_first):
        city.place.tables.put("notes", {b"%d" % number: b""})
    before = city.identities()
    assert ((await city.hospital.pulses("alice")).status_code, city.identities()) == (403, before)
    assert city.compare() == city.compare() == {alice: (True, True)}
    assert [(one.since_height, one.since_ms) for one in restores_of(city.place.tables)] == [compared]


async def test_a_chart_that_was_merged_into_a_wallet_after_the_backup_obeys_the_wallets_block(city):
    hospital, enrolled = city.hospital, city.hospital.pid("old")
    city.back_up()
    alice = city.wallet_patient("alice", blocks=True)
    await hospital.directory("merge", alice.hex(), enrolled.hex())
    city.restore()
    city.compare()
    assert (await hospital.pulses("old")).status_code == 403


@pytest.mark.parametrize("is_restored", [False, True])
async def test_a_merged_chart_has_the_duplicate_whose_fhir_id_the_table_lacks(city, is_restored):
    await city.hospital.registry.enrol([(MRN, "twin")])
    city.back_up()
    await city.merge_by_message("old", "twin")
    assert await city.chart("old") == (["pulse-old", "pulse-twin"], False)
    if is_restored:
        city.restore()
        assert (city.compare(), await city.chart("old")) == ({}, (["pulse-old", "pulse-twin"], False))


async def test_a_merged_chart_warns_until_its_lost_half_is_found_again(city):
    hospital, condition = city.hospital, {"If-None-Exist": "identifier=urn:lab|1"}
    result = {"resourceType": "Observation", "status": "final", "code": {"text": "pulse"}}
    result |= {"subject": {"reference": "Patient/old"}, "identifier": [{"system": "urn:lab", "value": "1"}]}
    assert await city.chart("ann") == (["pulse-ann"], False)
    city.back_up()
    _, twin = await city.merge_by_message("old", "twin")
    city.restore()
    assert await city.chart("old") == (["pulse-old"], True), "before the comparison"
    assert city.compare() == {twin: (False, False)}
    assert [await city.chart(one) for one in ("old", "ann")] == [(["pulse-old"], True), (["pulse-ann"], False)]
    with (city.place.folder / "staff.csv").open("a") as staff:
        staff.write("feed,clerk,,\n")
    feed = city.place.token("feed", "system/*.cu")
    for writer in ({}, feed):
        refused = await hospital.send("POST", "Observation", result, **condition, **writer)
        assert refused.status_code == 503 and "p2pledger patient missing" in refused.text

    await hospital.directory("dismiss", "--all", "--clerk", "clerk", expect=1)
    (row,) = json.loads((await hospital.directory("missing", expect=1)).stdout)
    assert (row["pid"], row["merged with"]) == (twin.hex(), [f"{MRN}|old"])
    await hospital.registry.enrol([(MRN, "twin")])
    assert await city.chart("old") == (["pulse-old", "pulse-twin"], False)
    assert (await hospital.send("POST", "Observation", result, **condition, **feed)).status_code == 201


@pytest.mark.parametrize("merged_by", ["message", "link", "queue"])
async def test_a_restore_does_not_join_two_people_who_were_separated_after_the_backup(city, merged_by):
    hospital, registry = city.hospital, city.hospital.registry
    assert await city.chart("ann") == (["pulse-ann"], False)
    pids = hospital.pid("old"), hospital.pid("ann")
    if merged_by == "queue":
        await registry.change(lambda patients: patients.decide(*pids, is_merged=True))
    city.back_up()
    city.place.chain.tick()
    if merged_by == "link":
        city.place.behind.put(person("old", link=[link("replaces", "ann")]))
    else:
        await city.merge_by_message("old", "ann")
    assert await city.chart("old") == (["pulse-ann", "pulse-old"], False)
    await hospital.directory("separate", "Patient/old", "Patient/ann")
    city.restore()
    await registry.sender.send_all()
    await registry.sender.send_merges_of(pids)  # As any request about either of them does.
    if merged_by == "message":
        await city.merge_by_message("old", "ann")  # Replayed before anybody can know of the separation.
    assert hospital.status("old").merged == ()
    city.compare()
    await registry.sender.send_all()
    with pytest.raises(InvalidInput, match="separated"):
        await city.merge_by_message("old", "ann")
    assert (await city.chart("old"), hospital.status("old").merged) == ((["pulse-old"], False), ())
    await hospital.directory("merge", "Patient/old", "Patient/ann")
    await city.merge_by_message("old", "ann")
    assert await city.chart("old") == (["pulse-ann", "pulse-old"], False)


async def test_a_partner_is_warned_while_the_table_lacks_patients_whoever_it_asks_for(city):
    async with lakeside(city.place) as lake:
        for name, number in (("alice", "756.1"), ("stranger", "756.2")):
            lake.patient(name)
            lake.behind.put(person(name, identifier=[{"system": NATIONAL, "value": number}]))
        city.place.behind.put(person("alice", identifier=[{"system": NATIONAL, "value": "756.1"}]))
        city.back_up()
        alice = city.wallet_patient("alice", blocks=False)
        city.restore()
        city.compare()
        for name in ("alice", "stranger"):
            (warning,) = warnings(await lake.get(f"Observation?patient={name}"))
            assert "Records of City may be missing" in warning
        await city.hospital.directory("enrol", "Patient/alice", "--pid", alice.hex(), "--clerk", "clerk")
        assert warnings(await lake.get("Observation?patient=stranger")) == []


async def test_links_to_other_members_are_in_doubt_until_they_are_imported_again(city):
    tables, organisation, theirs = city.place.tables, city.place.home.card.organisation, Person(bytes(16), b"t" * 16)

    def losses():
        return [one.is_urgent for one in _lost_links(tables, restores_of(tables), organisation)]

    city.back_up()
    city.restore()
    city.compare()
    assert losses() == []
    PeopleTable(tables).enter({("urn:lakeside", "old"): theirs})
    assert losses() == [True]
    note_import(tables, [theirs.pid])
    assert losses() == []


async def test_a_restricted_patient_is_missing_until_the_table_has_her_fhir_id(city):
    organisation = city.place.home.card.organisation
    card = {("urn:card", "7"): Person(organisation, Wallet(b"alice".ljust(32)).at(organisation).did)}
    PeopleTable(city.place.tables).enter(card)
    city.back_up()
    alice = city.wallet_patient("alice", blocks=True)
    city.restore()
    assert (city.compare(), (await city.hospital.pulses("alice")).status_code) == ({alice: (True, True)}, 403)


async def test_a_blank_database_waits_for_the_wallets_that_have_restrictions(tmp_path, monkeypatch):
    async with hospital_in(tmp_path, monkeypatch) as hospital:
        city = Restorable(hospital, tmp_path)
        alice, _ = city.wallet_patient("alice", blocks=True), city.wallet_patient("ben", blocks=False)
        city.file.unlink()
        city.file.with_name("office-revision").unlink()
        assert (city.compare(), restores_of(city.place.tables)) == ({alice: (True, True)}, [])


async def test_a_wallet_that_was_never_imported_holds_nothing_up_without_a_restore(city):
    city.back_up(is_marked=False)
    alice = city.wallet_patient("alice", blocks=False)
    city.restore(is_whole_home=True)
    assert city.compare() == {}
    mark_as_copy(city.file, city.now())
    assert city.compare() == {alice: (True, False)}
    done = await city.hospital.command("gateway", "enrol", city.place.folder, expect=1)
    assert "0 newly enrolled" in done.stderr and "patient missing" in done.stdout
    await city.hospital.directory("dismiss", "--all", "--clerk", "clerk")
    assert (city.compare(), (await city.hospital.pulses("new")).status_code) == ({}, 200)


async def test_after_each_restore_a_moved_identifier_is_in_doubt_until_the_whole_table_is_imported(city, tmp_path):
    def is_in_doubt():
        tables, state = city.place.tables, city.place.chain.state
        identities = [*identities_of(city.place.home.card.organisation, state)]
        return any(one.is_urgent for one in _undone_imports(tables, restores_of(tables), identities, state))

    async def import_table(pids):
        rows = (f"{city.place.running.directory.people},{name},{pid.hex()}\n" for name, pid in pids.items())
        (file := tmp_path / "table.csv").write_text("system,value,pid\n" + "".join(rows))
        where = ("--home", city.place.home.layout.root, *city.hospital.node)
        await city.hospital.command("identity", "import-identifiers", file, *where)

    table = {}
    for name, can_have_moved in (("alice", False), ("ann", True), ("new", True)):
        table[name] = city.wallet_patient(name, blocks=False)
        city.place.chain.now_ms += 1
        city.back_up()
        city.restore()
        city.compare()
        assert is_in_doubt() == can_have_moved
        for part in ({}, {name: table[name]}):
            await import_table(part)
            assert is_in_doubt() == can_have_moved
        await import_table(table)
        assert not is_in_doubt()


async def test_audit_events_and_the_accounting_name_the_period_that_a_restore_has_lost(city):
    city.place.staff("dr-weber,physician,", "audit,auditor,")
    city.place.chain.tick()
    assert warnings(await city.place.get("AuditEvent?patient=old", "audit")) == []
    city.back_up()
    city.restore()
    city.compare()
    (period,) = warnings(await city.place.get("AuditEvent?patient=old", "audit"))
    assert "may lack records that were shown between" in period
    assert period in (await city.place.get("Patient/old/$accounting", "audit")).text


async def test_a_feed_files_a_result_without_a_condition_while_half_of_the_chart_is_lost(city):
    city.back_up()
    await city.merge_by_message("old", "twin")
    city.restore()
    city.compare()
    with (city.place.folder / "staff.csv").open("a") as staff:
        staff.write("feed,clerk,,\n")
    result = {"resourceType": "Observation", "status": "final", "code": {"text": "pulse"}}
    result["subject"] = {"reference": "Patient/old", "identifier": {"system": MRN, "value": "twin"}}
    answer = await city.hospital.send("POST", "Observation", result, **city.place.token("feed", "system/*.cu"))
    assert answer.status_code == 201, answer.text
