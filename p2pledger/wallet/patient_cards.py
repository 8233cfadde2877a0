"""Read the card with which a patient gives a custodian her id and her encryption key."""

from pathlib import Path

from p2pledger.home.files import read_text
from p2pledger.primitives.errors import ConfigError, InvalidInput
from p2pledger.primitives.json_text import read_json

PATIENT_CARD = "p2pledger/patient-card/1"


def read_patient_card(path: Path) -> tuple[bytes, bytes]:
    """Return the patient id and box key on a patient card from `wallet card`. Raise ConfigError if it is malformed."""
    text = read_text(path)
    try:
        parts = read_json(text, "JSON")
        if parts["format"] != PATIENT_CARD:
            raise ConfigError(f"{path} has format {parts['format']!r}, but this version reads only {PATIENT_CARD!r}")
        pid, box = bytes.fromhex(parts["pid"]), bytes.fromhex(parts["box"])
    except (InvalidInput, ValueError, KeyError, TypeError) as error:
        raise ConfigError(f"{path} is not a patient card: {error}") from error
    if (len(pid), len(box)) != (16, 32):
        raise ConfigError(f"{path} has a pid of {len(pid)} bytes and a box key of {len(box)} bytes; expected 16 and 32")
    return pid, box
