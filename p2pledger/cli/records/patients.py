"""Who the patients of a hospital's files are on the ledger: what --patient and a table of patients say."""

import re
from collections.abc import Sequence
from pathlib import Path

from p2pledger.primitives.errors import InvalidInput

Given = dict[str | None, tuple[bytes, bytes | None]]
"""FHIR id, or None for the one patient there is → pid, and the box key if it was given."""

_PID = re.compile(r"([0-9a-fA-F]{32})(?::([0-9a-fA-F]{64}))?")
_COLUMNS = ("id|fhir id|patient id|patient", "card|pid|card or pid")
_TABLE_BYTES_MAX = 64 * 1024 * 1024


def patients_given(texts: Sequence[str], table: Path | None) -> Given:
    """What both say together; raises InvalidInput, and ConfigError for a card that is none."""
    found: Given = {}
    for text in texts:
        name, separator, value = text.rpartition("=")
        key = name.removeprefix("Patient/") if separator else None
        if key in found or (key is None and (len(texts) > 1 or table is not None)):
            raise InvalidInput(f"--patient {text!r}: several patients need their FHIR ids, each once")
        found[key] = _patient(value, Path())
    for line, (name, value) in _rows(table) if table is not None else ():
        key, where = name.removeprefix("Patient/"), f"{table}, line {line}"
        if key in found:
            raise InvalidInput(f"{where}: patient {key!r} was given before")
        try:
            found[key] = _patient(value, table.parent if table is not None else Path())
        except InvalidInput as error:
            raise InvalidInput(f"{where}: {error}") from error
    if not found:
        raise InvalidInput("say who the patient is: --patient CARD, or --patients TABLE")
    return found


def _rows(table: Path) -> list[tuple[int, list[str]]]:
    from p2pledger.node.home.home import read_text
    from p2pledger.primitives.table import read_rows

    return read_rows(read_text(table, _TABLE_BYTES_MAX), str(table), _COLUMNS)


def _patient(text: str, folder: Path) -> tuple[bytes, bytes | None]:
    from p2pledger.cli.identities.wallet import read_patient_card

    match = _PID.fullmatch(text)
    if match is None:
        return read_patient_card(folder / text)
    return bytes.fromhex(match[1]), bytes.fromhex(match[2]) if match[2] else None
