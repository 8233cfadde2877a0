"""What the services of release 0.4.0 store in their databases and small files keeps its meaning.

`services-0.4.0.tar.xz` has the rows that are new in that release and have no recording beside their own tests, as its
code wrote them at the time NOW_MS. It is never recorded again: a new form of a row gets a new recording.
"""

import json
import tarfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from p2pledger.applications.medicines.server.jobs import CaptureJobs
from p2pledger.custodian.access_log.scopes import AccessScopes
from p2pledger.custodian.audit_result import last_audit
from p2pledger.custodian.consents import proxy_changes
from p2pledger.custodian.daemon import accepted_as_lost
from p2pledger.custodian.emergency.journal import ORGANISATION, Entry, Journal, Progress
from p2pledger.custodian.emergency.old_folder import CAPSULES
from p2pledger.custodian.emergency.reasons import EmergencyReasons
from p2pledger.custodian.erasure.rows import ErasureRows
from p2pledger.custodian.patient_rights.complaints import Complaints
from p2pledger.custodian.reads.withheld import WithheldRows
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.custodian.two_machines import account_key, copy_keeper, machines
from p2pledger.custodian.two_machines.operator_files import FileGroup, OperatorFiles, Version
from p2pledger.custodian.wallet_recovery.guardian_copies import GuardianCopies
from p2pledger.custodian.wallet_recovery.wallet_copies import WalletCopies
from p2pledger.gateway.hints import Hints
from p2pledger.gateway.imported import is_first_import
from p2pledger.gateway.operations.export_store import ExportStore
from p2pledger.gateway.operations.subscription_store import Subscription, SubscriptionStore
from p2pledger.gateway.sources import locator
from p2pledger.health.access.emergency import OfflineOpening
from p2pledger.health.access.emergency_sequences import sequence_start
from p2pledger.health.consent.proxies import ProxyRevoke
from p2pledger.home.layout import Layout
from p2pledger.home.store_settings import Location
from p2pledger.node.home.last_backup import LastBackup, read_last_backup
from p2pledger.portal.notices.addresses import AddressBook, Addressee
from p2pledger.portal.notices.challenges import Challenges
from p2pledger.portal.notices.codes import ConfirmationCodes, Unconfirmed
from p2pledger.portal.notices.old_addresses import open_addresses
from p2pledger.portal.staff.confirmation_rows import Confirmation, ConfirmationRows, SignatureRequest, WantedAccess
from p2pledger.portal.staff.open_emergencies import Emergency, OpenEmergencies
from p2pledger.portal.staff.search_log import StaffSearch
from p2pledger.portal.staff.session_store import SignIns, open_session_store
from p2pledger.primitives.codec import decode
from p2pledger.primitives.crypto import SigningKey, sha256
from p2pledger.primitives.errors import StoreError, UnusableStore
from p2pledger.records.objects.objects import DirectoryStore
from p2pledger.records.wire.proxy_wire import ProxyChange
from p2pledger.records.wire.rights_wire import Correction, CorrectionAnswer, CorrectionRequest, DisputedRecord
from p2pledger.records.withheld import WithheldFile
from p2pledger.service.database import change_log
from p2pledger.service.database.keys import StoreKeys
from p2pledger.service.database.marker import Marker, read_marker
from p2pledger.service.database.store import Store
from p2pledger.service.http.errors import Fault, RequestError
from p2pledger.wallet.keyring import Custodian

CUSTODIAN, NOW_MS = Custodian.of_box_seed(b"o" * 16, b"s" * 32), 1_800_000_000_000
ANN, ID, KEY = b"a" * 16, b"i" * 16, b"k" * 32
GATEWAY_KEYS = StoreKeys.derive(b"g" * 32, "gateway")
FINISHED_JOB, FAILED_JOB = "f1" * 32, "f2" * 32
STAFF_FILES = FileGroup("staff list", list, Path)


def entry(number, previous):
    opening = OfflineOpening(b"o" * 16, number, previous, ID, ANN, b"c" * 32, NOW_MS, KEY, b"r" * 32)
    return Entry(opening, b"s" * 64, b"t" * 32, "unconscious")


CORRECTION = Correction(
    CorrectionRequest(ANN, ID, DisputedRecord("Asthma", "Condition/7", None), "I never had it", b"p" * 16),
    NOW_MS,
    CorrectionAnswer("annotated", "Noted", "m.rossi", NOW_MS + 1),
)
PROXY_CHANGE = proxy_changes.StoredChange(
    ProxyChange(ID, ProxyRevoke(ANN, b"p" * 16), b"d" * 32, "Ann", "2015-03-01", "Bert", "m.rossi", NOW_MS),
    b"w" * 16,
    b"before",
    is_declined=True,
)
SEARCH = StaffSearch(NOW_MS, "anna", "Anna Roth", "Meier", True, (ANN,))
SUBSCRIPTION = Subscription("s1", "https://id.example", "ann", True, "7", "Consent", "https://a.example", "why", "9", 2)
CONFIRMATION = Confirmation(
    "c1",
    WantedAccess("anna", "Anna Roth", KEY, ANN, "BTG"),
    "ben",
    NOW_MS + 60_000,
    "confirmed",
    b"b" * 32,
    17,
    (SignatureRequest(ID, b"body", b"operations", b"signed", b"b" * 32, b"s" * 64),),
)


def at_recording_time(store):
    return Store(store.location, store.keys, lambda: NOW_MS / 1000)


@pytest.fixture
def folder(tmp_path):
    with tarfile.open(Path(__file__).with_name("services-0.4.0.tar.xz")) as archive:
        archive.extractall(tmp_path, filter="tar")  # "data" would make the private folders readable.
    return tmp_path


@pytest.fixture
def tables(folder):
    return Tables(folder / "office.db", CUSTODIAN)


@pytest.fixture
def gateway(folder):
    return at_recording_time(Store(Location(folder / "gateway.db", journal="wal"), GATEWAY_KEYS))


def test_emergency_openings(tables):
    """The organisation's first two openings were lost in a restore, and a machine has made one in an outage."""
    shared, local = Journal(tables), Journal(tables.local)
    assert (shared.sequences(), local.sequences()) == ({ORGANISATION: Progress(3, 2)}, {ID: Progress(1, 0, 1)})
    assert shared.entries(ORGANISATION) == [entry(3, b"h" * 32)]
    assert local.entries(ID) == [entry(1, sequence_start(ID))]
    assert tables.get(CAPSULES, ANN) == b"capsule"


def test_patients_corrections_and_proxy_changes(tables):
    complaints = Complaints(tables)
    assert [complaints.corrections_of(ANN, proxy, slice(9)) for proxy in (None, b"p" * 16)] == [([CORRECTION], 1)] * 2
    assert decode(proxy_changes.StoredChange, tables.get(proxy_changes.TABLE, ID), ROW_BYTES_MAX) == PROXY_CHANGE


def test_wallet_copies_keep_their_owner(tables):
    copies = WalletCopies(tables)
    assert copies.fetch(b"n" * 32) == b"sealed"
    copies.keep(SimpleNamespace(did=ANN, key=KEY), b"m" * 32, b"second")
    assert copies.fetch(b"n" * 32) == b"sealed"
    copies.keep(SimpleNamespace(did=ANN, key=b"x" * 32), b"m" * 32, b"of a new key")
    assert copies.fetch(b"n" * 32) is None


def test_what_earlier_releases_kept_in_files(tables, folder):
    assert last_audit(tables) == (NOW_MS / 1000, 1)
    assert GuardianCopies(tables, folder / "guardian-cards").of(ANN) == b"card"
    assert ErasureRows(folder / "erasures", tables).read("order", ID, str) == "order"
    assert WithheldRows(tables, WithheldFile(folder / "withheld")).read() == {f"{ID.hex()}/3"}


def test_what_the_machines_of_a_member_share(tables):
    shared = decode(account_key.SharedKey, tables.get(account_key.TABLE, b""), ROW_BYTES_MAX)
    assert shared.instead_of(SigningKey(b"1" * 32)).seed == b"2" * 32
    assert list(machines.machines_of(tables)) == [
        machines.Machine(b"machine1", "one:/home", "the setting s3://records"),
        machines.Machine(b"machine2", "two:/home", "keys of vault backups"),
    ]
    machines.confirm_backups(tables, ID)  # This raises unless the second machine is known to have erased.
    files = OperatorFiles(tables, tables.local, STAFF_FILES)
    assert files.stored() == {"staff.csv": Version(sha256(b"anna,nurse\n"), NOW_MS, "one:/home/staff.csv")}
    assert files.contents(files.stored()) == {"staff.csv": b"anna,nurse\n"}
    with at_recording_time(tables).reading() as rows:
        changes = change_log.between(rows, change_log.Head(0, b""), change_log.head_of(rows))
        assert list(changes) == [change_log.Changes((("cards", (b"key",)),))]


def test_what_a_bucket_has_beside_the_records(tables, folder):
    withheld = WithheldRows(tables, WithheldFile(folder / "withheld"), DirectoryStore(folder / "bucket-withheld"))
    assert withheld._in_bucket() == [{f"{ID.hex()}/3"}]
    _, note = tables.keys.open((folder / "newest-copy").read_bytes(), b"note", "the bucket")
    assert decode(copy_keeper._Note, note, ROW_BYTES_MAX) == copy_keeper._Note(ID, NOW_MS, NOW_MS + 1)


async def test_a_spool_is_written_to_the_database(tables):
    AccessScopes(tables).store_spooled()
    line = SimpleNamespace(decision=0, access_id=ID, scope_commit=b"c" * 32)
    assert [str(one) for one in AccessScopes(tables).of(line).records] == [f"{ID.hex()}/3"]
    EmergencyReasons(tables).store_spooled()
    assert [json.loads(one)["reason"] for one in await EmergencyReasons(tables).of(ANN)] == ["unconscious"]
    (search,) = tables.local.queue("emergency searches").peek()
    assert decode(StaffSearch, search.value, ROW_BYTES_MAX) == SEARCH


def test_capture_jobs(tables):
    jobs = CaptureJobs(tables)
    jobs.add({"captureID": "second", "running": False})
    assert jobs.all()[0] == {"captureID": "first", "running": False, "success": True, "errors": []}
    assert [one["captureID"] for one in jobs.all()] == ["first", "second"]


def test_exports(gateway, folder):
    exports = ExportStore(gateway, folder)
    state = exports.state("owner", FINISHED_JOB)
    assert (state.is_finished, state.charts_written) == (True, 5)
    assert exports.read(FINISHED_JOB, "Patient.ndjson") == b'{"id":"7"}\n'
    with pytest.raises(RequestError) as failed:
        exports.state("owner", FAILED_JOB)
    assert failed.value.fault == Fault(507, "exception", "No space.", retry_s=60)


async def test_subscriptions_imports_and_hints(gateway):
    assert await SubscriptionStore(gateway).all() == [SUBSCRIPTION]
    with gateway.transaction() as rows:
        assert not is_first_import(rows, "subscription s1")
    found = await Hints.beside(gateway, wait_s=600).find(locator._SHARED_IDS, [("vault", "Encounter/1")])
    assert found == {("vault", "Encounter/1"): ("",)}


def test_addresses_for_notices(folder):
    book = AddressBook(at_recording_time(open_addresses(Location(folder / "notices.db"), CUSTODIAN).store))
    assert (book.get(ANN), book.warned_of(ANN)) == (Addressee("ann@example.org", "de", 4, NOW_MS / 1000), {ID})
    codes = ConfirmationCodes(book)
    assert codes.awaited(ANN) == Unconfirmed("new@example.org", "fr", "123456", NOW_MS + 3_600_000, 1)
    assert [codes.take_allowance(ANN, "new@example.org") for _ in range(3)] == [True, True, False]
    assert not Challenges(book.store).use(ID)


async def test_staff_sessions(folder):
    store = at_recording_time(open_session_store(Location(folder / "office.db"), CUSTODIAN))
    sign_ins = SignIns(store, "realm")
    person = sign_ins.find("cookie")
    assert (person.subject, person.name, person.second_factor_s) == ("anna", "Anna Roth", NOW_MS / 1000)
    assert sign_ins.begin(person, "sign-in") is None
    sign_ins.end_all("anna")
    assert sign_ins.find("cookie") is None
    assert await OpenEmergencies(store).has(Emergency("anna", KEY, "7"))
    with store.reading() as rows:
        confirmations = ConfirmationRows(rows, NOW_MS)
        assert confirmations.of("reader", "anna") == confirmations.of("colleague", "ben") == [CONFIRMATION]


def test_the_small_files_of_a_home(tables, folder):
    assert read_marker(folder / "on-server") == Marker(1, "schema office at postgresql://db.example/ledger", "0a1b")
    assert read_last_backup(Layout(folder)) == LastBackup("member", "/backup", {"keys/box.key": "00ff"}, ("a gap",))
    assert accepted_as_lost(SimpleNamespace(layout=Layout(folder))) == {ID.hex()}
    with tables.reading() as rows:
        assert rows.backup_mark() is None
    (folder / "office-revision").write_bytes((folder / "later-revision").read_bytes())
    with tables.reading() as rows:
        assert rows.backup_mark() is not None


def test_a_small_file_of_a_newer_format_is_refused(folder):
    for path in (folder / "on-server" / "store-server.json", folder / "last-backup.json"):
        path.write_text(json.dumps(json.loads(path.read_text()) | {"format": 2}))
    with pytest.raises(UnusableStore, match="has format 2"):
        read_marker(folder / "on-server")
    with pytest.raises(StoreError, match="format"):
        read_last_backup(Layout(folder))
