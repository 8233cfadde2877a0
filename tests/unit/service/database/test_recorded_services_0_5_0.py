"""What the services of release 0.5.0 store in their databases and small files keeps its meaning.

`services-0.5.0.tar.xz` has the rows and files that are new in that release and have no recording beside their own
tests, as its code wrote them at the time NOW_MS. It is never recorded again: a new form gets a new recording.
"""

import tarfile
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from p2pledger.custodian.access_log.staff_searches import StaffSearches
from p2pledger.custodian.backup import restore_losses
from p2pledger.custodian.backup.vault import Backups
from p2pledger.custodian.erasure.steps import EraseOrder, ErasureFiles
from p2pledger.custodian.ingest.label_gaps import Gap, LabelGaps
from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.custodian.naming.gateway_addresses import gateway_bases
from p2pledger.custodian.naming.record import FhirServer, Naming, Service
from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows
from p2pledger.custodian.patients.twins import TwinRows
from p2pledger.custodian.reads.lost_records import RESTORES, LostBatch, LostRecords
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.custodian.staff import registration
from p2pledger.custodian.staff.account_marks import AccountMarks
from p2pledger.custodian.staff.account_rows import AccountRows
from p2pledger.custodian.staff.finder import StaffFinder
from p2pledger.custodian.staff.identity_rows import Enrolled
from p2pledger.custodian.staff.redo_log import RedoLog
from p2pledger.custodian.staff.spooled_staff import SpooledStaff
from p2pledger.custodian.terminology.roots import Roots
from p2pledger.custodian.writes import replica_backlog
from p2pledger.gateway import hospital_rules
from p2pledger.gateway.disclosure.leases import chains
from p2pledger.gateway.disclosure.leases.unnamed import UNNAMED
from p2pledger.gateway.hints import Hints
from p2pledger.gateway.operations.subscription_store import SubscriptionStore
from p2pledger.gateway.sources.locator import Locator
from p2pledger.gateway.writes.feeds import Feeds
from p2pledger.health.fhir.correction_tags import AUTHOR, LINKS, VISIT, corrections_of, former_months
from p2pledger.health.records.commitments import RecordRef
from p2pledger.health.records.erasure import ErasedPart
from p2pledger.home.config import load_config
from p2pledger.home.layout import OPEN_PORT, Layout
from p2pledger.home.store_settings import Location
from p2pledger.hospital import folders
from p2pledger.network.outgoing_settings import OutgoingSection
from p2pledger.portal.options import PortalOptions
from p2pledger.primitives.codec import decode
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.audit.csv_table import to_csv
from p2pledger.records.consent_names import Names
from p2pledger.records.manifest import DURING_LOSS, LABELLED_BUNDLE, Manifest
from p2pledger.records.objects import store_ids
from p2pledger.records.wire.naming_wire import SignIn
from p2pledger.records.wire.portal_wire import SearchStaff
from p2pledger.sdk.journal import CallJournal
from p2pledger.service.database.store import Store
from p2pledger.service.register import Listing, read_listings
from p2pledger.service.role_limits import RoleLimitsSection, RoleLimitTable, stored_role_limits
from tests.unit.service.database.test_recorded_services import (
    ANN,
    CUSTODIAN,
    GATEWAY_KEYS,
    ID,
    KEY,
    NOW_MS,
    SUBSCRIPTION,
    at_recording_time,
)

OTHER = b"b" * 16
SIGN_IN = SignIn(issuer="https://id.example", subject_claim="oid")
NAMING = Naming(
    is_upgraded=True,
    sign_ins=(SIGN_IN,),
    services=(
        Service("fhir", SIGN_IN, key_issuer="https://old.example", overlay_system="urn:a", vault_system="urn:v"),
    ),
    servers=(FhirServer("urn:a", addresses=("https://fhir.example",), is_declared=True, record_numbers="urn:mrn"),),
    adt_systems=(("CITY", "urn:mrn"),),
    typed_systems=("", "urn:desk"),
    renamed_systems=(("urn:old", "urn:mrn"),),
)
NURSE = Enrolled(ID, KEY, role="nurse", emergency="ward 3")
LIMITS = RoleLimitTable(
    services={"lab": RoleLimitsSection(source=True)},
    roles={"claims": RoleLimitsSection(types=("Claim",), months=6, purposes=("HPAYMT",))},
)
LOST = LostBatch(batch_id=ID, count=3, superseded=(RecordRef(OTHER, 2),))
ORDER = EraseOrder(ID, ANN, b"o" * 16, (ErasedPart(OTHER, (1,)),), (b"n" * 32,))
RENAMED_SUBSCRIPTION = replace(SUBSCRIPTION, holder=("https://old.example", "ann.roth"))
LISTING = Listing(
    "portal", "127.0.0.1:7428", has_tls=True, base="https://a.example", ops_listen="127.0.0.1:7429", is_configured=True
)
PORTAL = PortalOptions(
    listen="127.0.0.1:8443",
    ops_listen="127.0.0.1:7429",
    ops_allow_remote=True,
    nodes=("node.example:7421",),
    names=("a.example",),
    proxied=True,
    vaults=("vault.example:7423=City",),
    gateways=("City=https://gateway.example",),
    servers=("Lakeside=https://b.example",),
    notices="http://127.0.0.1:7430",
    title="City",
    network=True,
    outgoing=OutgoingSection(proxy="http://proxy.example:3128"),
)


@pytest.fixture
def folder(tmp_path):
    with tarfile.open(Path(__file__).with_name("services-0.5.0.tar.xz")) as archive:
        archive.extractall(tmp_path, filter="tar")  # "data" would make the private folders readable.
    return tmp_path


@pytest.fixture
def tables(folder, monkeypatch):
    monkeypatch.setattr(Tables, "now_ms", lambda _: NOW_MS)
    return Tables(folder / "office.db", CUSTODIAN)


@pytest.fixture
def gateway(folder):
    return at_recording_time(Store(Location(folder / "gateway.db", journal="wal"), GATEWAY_KEYS))


# The custodian's database


def test_naming_twins_and_role_limits(tables):
    with tables.reading() as rows:
        assert Naming.load(rows) == NAMING
        assert TwinRows(EnrolmentRows(rows, CUSTODIAN)).has(OTHER, ANN)
    assert stored_role_limits(tables) == LIMITS


async def test_a_gateway_that_was_missed_is_forgotten_and_an_announced_one_stays(tables, monkeypatch):
    assert await gateway_bases(tables) == [["https://new.example", "https://old.example"]]
    monkeypatch.setattr(Tables, "now_ms", lambda _: NOW_MS + DAY_MS // 2)
    assert await gateway_bases(tables) == [["https://new.example"]]


def test_staff_who_were_spooled_replaced_or_undone_by_a_restore(tables):
    assert SpooledStaff(tables).get("anna") == NURSE
    assert decode(Enrolled, tables.get(registration._REPLACED, ID), ROW_BYTES_MAX) == NURSE
    with tables.reading() as rows:
        assert AccountMarks(tables.keys).undone(AccountRows(rows), ["anna", "ben"]) == {"ben"}


def test_a_queued_change_to_the_staff_is_repeated_only_in_a_database_that_lacks_its_stamp(tables, folder):
    RedoLog(tables).flush()
    restored = Tables(folder / "restored.db", CUSTODIAN)
    for one in (tables, restored):
        RedoLog(one).recover_fully()
    assert [one.get("example", b"anna") for one in (tables, restored)] == [None, b"changed"]


async def test_used_up_searches_stay_used_up(tables):
    counted = [StaffSearches(tables).count("anna", text, NOW_MS, per_hour=1) for text in ("Roth", "Meier")]
    assert counted == [False, True]
    with pytest.raises(Rejected, match="times a day"):
        await StaffFinder(SimpleNamespace(tables=tables)).answer(SearchStaff(ANN, "Anna Roth"))


def test_lost_batches_unsent_batches_and_repeated_imports(tables):
    lost = LostRecords(tables, SimpleNamespace(has_batch=lambda _: False))
    assert lost.of([ANN]) == [LOST]
    tables.put(RESTORES, {b"the restore that was compared": b""})
    assert not lost.is_restore_uncompared()
    for table, batch_id, holders in (
        (replica_backlog._UNCOPIED, ID, ()),
        (replica_backlog._PARTLY_COPIED, OTHER, (KEY,)),
    ):
        waiting = replica_backlog._Waiting(objects=(b"n" * 32,), holders=holders)
        assert replica_backlog._next_rows(tables.all(table)) == [(batch_id, waiting)]
    assert decode(int, tables.get(restore_losses._IMPORTED, ANN), ROW_BYTES_MAX) == NOW_MS


def test_a_certified_and_an_obstructed_erasure(tables, folder):
    erasures = ErasureFiles(folder / "erasures", tables)
    assert (erasures.order(ID), erasures.known_order(ID)) == (None, ORDER)
    assert erasures.obstacle(OTHER) == "the bucket is locked"


# A gateway's folder


def test_only_the_lease_that_began_after_a_rollback_is_closed(gateway):
    chains.seal(chains.open_leases(gateway), gateway)
    assert [one.close.access_id for one in chains.ended_leases(gateway)] == [ID]
    assert [one.access_id for one in chains.open_leases(gateway)] == [OTHER]


async def test_subscriptions_and_the_hints_that_last_for_a_month(gateway):
    assert await SubscriptionStore(gateway).all() == [RENAMED_SUBSCRIPTION]
    hints = Hints.beside(gateway, wait_s=600)
    assert await Locator(hints, "vault").filed_under("Observation", ["urn:lab|7"]) == {ANN}
    assert [len(await Feeds(hints).findings([name])) for name in ("lab", "billing")] == [1, 0]


def test_cached_rules(folder):
    _, rules = hospital_rules._cached(folder)
    assert (rules.limits, rules.labels.is_narrow) == (LIMITS, True)


# Other files


def test_the_defaults_of_a_new_home(folder):
    vault = load_config(Layout(folder).config, {}).vault
    assert vault.auto_erase and vault.own_keys and LabellingPolicy.of_folder(Layout(folder).labels).is_narrow


def test_what_services_have_noted_for_doctor(folder):
    assert read_listings(folder) == [LISTING]
    assert Backups(folder / "backups").copy_due.exists() and (Layout(folder).vitals / OPEN_PORT).exists()


def test_generated_settings_are_not_taken_for_edited_ones(folder):
    assert folders.read_portal_options(folder) == PORTAL
    assert folders._is_generated(folder / "portal.toml")


def test_store_ids(folder):
    """The vault was deleted and begun again before an erasure. The store of copies has always been on its volume."""
    for name, was_deleted in (("vault", True), ("vault-copies", False)):
        store_ids.note_folder(folder / name)
        register = store_ids.register_of(folder / name)
        assert store_ids.is_unaccounted(register) == store_ids.has_doubtful_certificate(register) == was_deleted
        assert not store_ids.may_be_unmounted(register)


def test_a_bucket_is_recognised(folder):
    class Bucket(str):
        def read_note(self, name):
            return (folder / "vault" / name).read_bytes()

    for address, is_another in (("s3://city/vault", False), ("s3://city/copy", True)):
        store_ids.note_bucket(Bucket(address), folder / "bucket.ids")
        assert store_ids.is_unaccounted(folder / "bucket.ids") == is_another


def test_a_call_that_its_trial_has_refused(folder):
    with closing(CallJournal(folder / "calls.db", [b"c" * 32])) as journal:
        entry = journal.get("refused")
    assert (entry.attempts, entry.executed.receipt.height, entry.executed.receipt.code) == ((), 0, Code.E_QUOTA)


def test_roots_for_label_tables(folder):
    roots = Roots((folder / "roots.toml").read_text(), "roots.toml")
    assert [[*one] for one in (roots.atc_classes, roots.loinc_classes)] == [["N05A"], ["SURVEY.PHQ"]]
    assert roots.snomed_titles == {"74732009": "Mental disorder"}
    assert (roots.of_medicine("alprazolam"), roots.of_drug_test("ethanol")) == ({"PSY"}, {"ETHUD"})


def test_an_accounting_that_names_a_loss_keeps_its_form(folder):
    assert to_csv([], losses=["Details are lost."]) == (folder / "accounting.csv").read_bytes()


def test_a_names_file_states_its_patient(folder):
    assert Names.load((folder / "names.json").read_text()) == Names(
        {"Practitioner/7": ID}, {"label/PSY": OTHER}, pid=ANN
    )


def test_the_new_names_in_a_manifest(folder):
    manifest = decode(Manifest, (folder / "manifest").read_bytes(), ROW_BYTES_MAX)
    assert manifest.skipped == {4: [RecordRef(OTHER, 2), RecordRef(ID, 7)]}
    assert manifest.links == {4: {"urn:uuid:1": "Condition/9"}}
    assert LABELLED_BUNDLE in [one.name for one in manifest.handles]


def test_the_gaps_in_labelled_charts(tmp_path):
    tables = Tables(tmp_path / "office.db", CUSTODIAN)
    tables.put("gaps in labelled charts", dict.fromkeys([ANN, ANN + ID, ANN + ID + bytes.fromhex("00000102")], b""))
    assert LabelGaps(LostRecords(tables, None)).all() == [Gap(ANN), Gap(ANN, ID), Gap(ANN, ID, 258)]


def test_the_marks_in_records_and_leases_keep_their_spelling():
    tags = [{"system": "urn:p2pledger:corrected", "code": code} for code in ("visit", "author", "202601-202603")]
    record = {"meta": {"tag": tags}}
    assert (corrections_of(record)[:2], former_months(record)) == ([VISIT, AUTHOR], (202601, 202603))
    assert (LINKS, DURING_LOSS) == ("links", "During/Loss/1")
    assert UNNAMED == b"p2pl/unnamed/1\0\0"
