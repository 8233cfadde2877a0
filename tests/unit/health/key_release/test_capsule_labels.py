"""I-4: the labels of capsules never change, because stored capsules and other releases are bound to them."""

from p2pledger.health.key_release.policy import label_of
from p2pledger.health.key_release.probe import probe_access, probe_label
from p2pledger.health.key_release.recovery_release import recovery_label
from p2pledger.health.records.commitments import RecordRef
from p2pledger.health.threshold.capsule import Label
from p2pledger.health.threshold.key_release import AccessContext
from tests.support.ledger.ledger import hash32, id16

CHAIN, CUSTODIAN, PID, BATCH, ZEROS = hash32("chain"), id16("Berg"), id16("patient"), id16("batch"), bytes(16)


def test_a_records_label_names_its_place():
    assert label_of(RecordRef(BATCH, 5), PID, CUSTODIAN, CHAIN, 2) == Label(
        "record", CHAIN, CUSTODIAN, PID, BATCH, 5, 2
    )


def test_a_recoverys_label_names_a_patient_and_no_record():
    assert recovery_label(PID, CUSTODIAN, CHAIN, 2) == Label("recovery", CHAIN, CUSTODIAN, PID, ZEROS, 0, 2)


def test_a_probe_names_no_patient_and_no_access():
    assert probe_label(CHAIN, 2) == Label("probe", CHAIN, ZEROS, ZEROS, ZEROS, 0, 2)
    assert probe_access(hash32("reader")) == AccessContext(ZEROS, hash32("reader"))
