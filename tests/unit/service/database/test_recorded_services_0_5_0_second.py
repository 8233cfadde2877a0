"""The rows, files and marks that release 0.5.0 gained after its first recording keep their meaning too.

`services-0.5.0-second.tar.xz` has them as that release's code wrote them at the time NOW_MS. It is never recorded
again: a new form gets a new recording.
"""

import json
import tarfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from p2pledger.custodian.backup import restore_losses
from p2pledger.custodian.backup.verdict import verdict_of
from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows
from p2pledger.custodian.patients.merge_doubts import RETIRED, listed_merges
from p2pledger.custodian.patients.merges import TO_RELABEL
from p2pledger.custodian.patients.retractions import RetractionRows
from p2pledger.custodian.reads.lost_records import RESTORES, LostRecords
from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.staff import last_usable
from p2pledger.custodian.staff.staff_list import ListedPerson
from p2pledger.custodian.staff.withdrawn_rights import corrected, found_suspended
from p2pledger.gateway.hints import Hints
from p2pledger.gateway.writes.sent_ids import SentId
from p2pledger.health.fhir.file_contents import patients_in
from p2pledger.health.fhir.kept_marks import Transfer, transfers_of, without_marks
from p2pledger.health.fhir.patient_identity import PatientIdentity
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.home.layout import Layout
from p2pledger.home.store_settings import Location
from p2pledger.node.home.last_backup import read_last_backup
from p2pledger.service.database.store import Store
from p2pledger.service.http.errors import RequestError
from tests.unit.service.database.test_recorded_services import (
    ANN,
    CUSTODIAN,
    GATEWAY_KEYS,
    ID,
    NOW_MS,
    at_recording_time,
)

DOUBTFUL, USED_AGAIN = b"b" * 16, b"c" * 16
"""Two identities that are merged with Ann's."""
SEPARATED = b"d" * 16, b"e" * 16


@pytest.fixture
def folder(tmp_path):
    with tarfile.open(Path(__file__).with_name("services-0.5.0-second.tar.xz")) as archive:
        archive.extractall(tmp_path, filter="tar")  # "data" would make the private folders readable.
    return tmp_path


@pytest.fixture
def tables(folder, monkeypatch):
    monkeypatch.setattr(Tables, "now_ms", lambda _: NOW_MS)
    return Tables(folder / "office.db", CUSTODIAN)


# The custodian's database


def test_doubtful_merges_and_retired_numbers(tables):
    assert sorted(listed_merges(tables)) == [(ANN, DOUBTFUL), (ANN, USED_AGAIN)]
    assert tables.get(RETIRED, USED_AGAIN) == ANN
    with tables.reading() as rows:
        doubts = EnrolmentRows(rows, CUSTODIAN).merge_doubts
        assert [doubts.is_used_again(one, ANN) for one in (DOUBTFUL, USED_AGAIN)] == [False, True]


def test_a_merge_that_awaits_its_labels_and_a_separation_that_a_restore_has_lost(tables):
    assert [*tables.all(TO_RELABEL)] == [(ANN + DOUBTFUL, ANN)]
    with tables.reading() as rows:
        assert EnrolmentRows(rows, CUSTODIAN).merges.is_kept_apart(*SEPARATED)


def test_a_retracted_identifier(tables):
    with tables.reading() as rows:
        assert RetractionRows(rows).of(ANN) == (("urn:national", "123"),)


def test_withdrawn_rights_and_suspensions_still_overrule_a_restored_list(tables):
    with tables.reading() as rows:
        found = corrected(rows, {"anna": ListedPerson("physician", None, "ward 3")})
    assert found == {"anna": ListedPerson("nurse", None, None)}
    assert found_suspended(tables) == {"ben": (ID,)}


def test_a_restore_that_was_compared_stays_compared(tables):
    lost = LostRecords(tables, None)
    assert not lost.is_restore_uncompared()
    tables.put(RESTORES, {b"a later restore": b""})
    assert lost.is_restore_uncompared()


def test_the_redo_log_brings_back_the_last_usable_list_and_the_start_of_the_failure(folder):
    assert last_usable.LastUsableList().rows(Tables(folder / "restored.db", CUSTODIAN)) == {
        last_usable.TEXT: b"subject,role,until\nanna,nurse,\n",
        last_usable.RULES: b"",
        last_usable.STAMP: b"7",
        last_usable.UNUSABLE_SINCE: b"%d" % NOW_MS,
    }


# A gateway's folder


async def test_a_feed_may_still_send_the_id_that_was_replaced(folder):
    gateway = at_recording_time(Store(Location(folder / "gateway.db", journal="wal"), GATEWAY_KEYS))
    hints = Hints.beside(gateway, wait_s=600)

    def sent(name):
        item = ExtractedResource(0, b"", {"resourceType": "Observation", "id": name})
        return SentId(hints, item, [("identifier", "urn:lab|7")])

    await sent("sent").require_that_of("assigned")
    with pytest.raises(RequestError):
        await sent("another").require_that_of("assigned")


# Other files


def test_abandoned_blocks_are_still_reported(folder):
    (loss,) = restore_losses._lost_blocks(SimpleNamespace(layout=Layout(folder)))
    assert "abandoned the blocks after height 41, 2027-01-15" in loss.what


def test_a_backup_names_its_saved_shares(folder):
    assert verdict_of(folder).shares == read_last_backup(Layout(folder)).shares == ("share-1-0-0",)


# Extensions in records


def test_a_transfer_and_a_former_identifier(folder):
    visit = json.loads((folder / "visit.json").read_text())
    assert transfers_of(visit) == [Transfer(frozenset({"PSY"}), NOW_MS)]
    assert without_marks(visit) == {"resourceType": "Encounter"}


def test_the_patient_whom_a_stored_file_names(folder):
    data = (folder / "binary.json").read_bytes()
    assert patients_in(ExtractedResource(0, data, json.loads(data))) == [
        PatientIdentity(frozenset({("urn:mrn", "4711")}), "1980-02-03")
    ]
