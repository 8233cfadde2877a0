"""Parse --patient and --patients, which map the patients in a hospital's files to their ids on the ledger."""

import re
from collections.abc import Sequence
from pathlib import Path

from p2pledger.primitives.errors import InvalidInput

Given = dict[str | None, tuple[bytes, bytes | None]]
"""A mapping from a patient's FHIR id (or None, if there is only one patient) to their patient id on the chain and, if
given, their box key.
"""

_PID = re.compile(r"([0-9a-fA-F]{32})(?::([0-9a-fA-F]{64}))?")
_COLUMNS = ("id|fhir id|patient id|patient", "card|pid|card or pid")
_TABLE_BYTES_MAX = 64 * 1024 * 1024


def patients_given(texts: Sequence[str], table: Path | None) -> Given:
    """Combine the --patient options and the --patients table into one mapping of patients.

    Raise InvalidInput, or ConfigError for a malformed patient card.
    """
    found: Given = {}
    for text in texts:
        name, separator, value = text.rpartition("=")
        key = name.removeprefix("Patient/") if separator else None
        if key in found or (key is None and (len(texts) > 1 or table is not None)):
            raise InvalidInput(
                f"--patient {text!r}: with several patients, give each a different FHIR id, as in FHIR-ID=CARD"
            )
        found[key] = _patient(value, Path())
    lines: dict[bytes, int] = {}
    for line, (name, value) in _rows(table) if table is not None else ():
        key, where = name.removeprefix("Patient/"), f"{table}, line {line}"
        if key in found:
            raise InvalidInput(f"{where}: patient {key!r} is listed more than once")
        try:
            found[key] = _patient(value, table.parent if table is not None else Path())
        except InvalidInput as error:
            raise InvalidInput(f"{where}: {error}") from error
        if (first := lines.setdefault(found[key][0], line)) != line:
            raise InvalidInput(
                f"{where}: line {first} has the same patient on the ledger. If both FHIR ids are hers, give them with "
                "--patient"
            )
    if not found:
        raise InvalidInput("specify the patient with --patient CARD, or several with --patients TABLE")
    return found


def _rows(table: Path) -> list[tuple[int, list[str]]]:
    from p2pledger.home.files import read_text
    from p2pledger.primitives.table import read_rows
    from p2pledger.primitives.text import OR_WINDOWS_1252

    return read_rows(read_text(table, _TABLE_BYTES_MAX, OR_WINDOWS_1252), str(table), _COLUMNS)


def _patient(text: str, folder: Path) -> tuple[bytes, bytes | None]:
    from p2pledger.wallet.patient_cards import read_patient_card

    match = _PID.fullmatch(text)
    if match is None:
        return read_patient_card(folder / text)
    return bytes.fromhex(match[1]), bytes.fromhex(match[2]) if match[2] else None
