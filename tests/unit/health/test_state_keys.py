"""Where everything stands in the state, byte for byte: other programs prove things about these keys."""

from p2pledger.health import state_keys
from p2pledger.health.threshold.dkg import CeremonyId
from p2pledger.primitives.crypto import sha256

A, B, ACCOUNT = b"a" * 16, b"b" * 16, b"k" * 32


def test_a_key_is_its_prefix_and_what_it_is_about() -> None:
    """As the table in health/state_keys.py says."""
    assert state_keys.organisation(A) == b"\x10" + A
    assert state_keys.organisation_name("Höhe") == b"\x11" + sha256("Höhe".encode())
    assert state_keys.key_owner(ACCOUNT) == b"\x12" + ACCOUNT
    assert state_keys.identity(A) == b"\x13" + A
    assert state_keys.credential(A, "nurse") == b"\x14" + A + b"nurse" + bytes(11)
    assert state_keys.RULES == b"\x15"
    assert state_keys.key_period(A, 258) == b"\x16" + A + b"\0\0\x01\x02"
    assert state_keys.batch(B) == b"\x20" + B
    assert state_keys.consent(A, B) == b"\x30" + A + B
    assert state_keys.consent_pid(B) == b"\x31" + B
    assert state_keys.consent_count(A) == b"\x32" + A
    assert state_keys.proxy(A, B) == b"\x33" + A + B
    assert state_keys.proxy_for(B, A) == b"\x34" + B + A
    assert state_keys.deceased(A) == b"\x35" + A
    assert state_keys.access(B) == b"\x40" + B
    assert state_keys.broken_glass(B) == b"\x41" + B
    assert state_keys.review_due(258, B) == b"\x42" + bytes(6) + b"\x01\x02" + B
    assert state_keys.organisation_rate(A) == b"\x43" + A
    assert state_keys.person_rate(A) == b"\x44" + A
    assert state_keys.refusals(ACCOUNT) == b"\x45" + ACCOUNT
    assert state_keys.log_head(A) == b"\x50" + A
    assert state_keys.log_line(A, 258) == b"\x51" + A + bytes(6) + b"\x01\x02"
    assert state_keys.release_line(A, 258) == b"\x52" + A + bytes(6) + b"\x01\x02"


def test_what_belongs_together_has_a_common_prefix() -> None:
    """Credentials of an identity, consents and log lines of a patient are read by it."""
    assert state_keys.credential(A, "nurse").startswith(state_keys.credentials(A))
    assert state_keys.key_period(A, 1).startswith(state_keys.key_periods(A))
    assert state_keys.consent(A, B).startswith(state_keys.consents(A))
    assert state_keys.proxy(A, B).startswith(state_keys.proxies(A))
    assert state_keys.log_line(A, 1).startswith(state_keys.log_lines(A))


def test_numbers_in_keys_take_eight_bytes_big_endian() -> None:
    number = bytes(6) + b"\x01\x02"
    assert state_keys.patient_history(A, 258) == b"\x18" + A + number
    assert state_keys.organisation_proposal(258) == b"\x1c" + number
    assert state_keys.integrity_alert(A, B, 258, ACCOUNT) == b"\x22" + A + B + number + ACCOUNT
    assert state_keys.version(B, 258) == b"\x23" + B + number
    assert state_keys.pruning(258) == b"\x60" + number
    assert state_keys.ceremony(CeremonyId(258, 3, 0)) == b"\x70" + number + bytes(7) + b"\x03"
    assert state_keys.joint_key(258) == b"\x74" + number
    assert state_keys.deposit_table(258) == b"\x78" + number
    assert state_keys.share_reports(258) == b"\x7c" + number
    assert state_keys.erasure_due(258, B) == b"\x89" + number + B
