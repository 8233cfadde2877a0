"""After a restore, no forgotten patient gets a second identity, the glass still breaks, and each can be found again."""

import json
import shutil

import pytest

from p2pledger.custodian.backup.restore_comparison import Comparison, identities_of, restores_of
from p2pledger.custodian.backup.restore_losses import _undone_imports
from p2pledger.custodian.patients.enrolment_hold import EnrolmentHeld, missing_patients
from p2pledger.custodian.patients.index import PeopleTable, Person
from p2pledger.health import state_keys
from p2pledger.health.access import log
from p2pledger.health.consent.blocks import ReaderBlock
from p2pledger.health.enrolment.status import status_of
from p2pledger.node.home.backup_mark import BackupMark, mark_as_copy
from p2pledger.wallet.keyring import Wallet
from tests.unit.gateway.enrolling import MRN, hospital_in
from tests.unit.gateway.place import ids
from tests.unit.gateway.two_hospitals import warnings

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
        chain = self.place.chain
        Comparison(self.place.tables, self.place.home.card.organisation, chain.chain, chain.state).run(self.now())
        return {one.pid: (one.has_wallet, one.has_restrictions) for one in missing_patients(self.place.tables)}

    def identities(self):
        return len([*self.place.chain.state.scan(state_keys.IDENTITY)])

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
    assert ids(await hospital.pulses("twin")) == ["pulse-twin"]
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
