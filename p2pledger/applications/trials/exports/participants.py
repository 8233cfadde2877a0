"""Find the column that identifies the participant, and recognise table rows that are not about a participant."""

import re
from collections.abc import Sequence

from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import InvalidInput

PARTICIPANT_COLUMNS = (
    *("record_id", "usubjid", "subjid", "subject", "participant", "participant_id", "id"),
    *("record", "subject_id", "subjectkey"),
)
"""The usual names of the participant column, in order of preference. Case, spaces and hyphens do not matter."""

_TOTAL = r"(?:grand ?|sub-? ?)?total(?:s|e|es)?|totaal|totaux|gesamt(?:ergebnis|summe)?|insgesamt|(?:zwischen)?summe"
_STATISTIC = r"sums?|somme|suma|somma|ergebnis|mean|average|avg|median|mittelwert|moyenne|count|overall|all"
_SUMMARY = re.compile(rf"(?:.* )?(?:{_TOTAL})(?:[ :(].*)?|(?:{_STATISTIC})(?: ?[:(].*| [a-z]{{2}}.*)?|n ?= ?\d+")
"""Matches "Total", "Site A total" and "Mean (SD)", but not an id such as "TOTAL-001" or "ALL 17"."""


def find_column(columns: Sequence[str], wanted: str | None) -> int | None:
    """Return the index of the column named `wanted` or, without it, of the first with a usual name."""
    if wanted and wanted in columns:
        return columns.index(wanted)
    names = [_folded(column) for column in columns]
    candidates = (_folded(wanted),) if wanted else PARTICIPANT_COLUMNS
    return next((names.index(name) for name in candidates if name in names), None)


def participant_column(columns: Sequence[str], wanted: str | None, where: str) -> int:
    """Return the index of the participant column, or raise InvalidInput.

    The error does not list the columns, because in a file without a header they would be a participant's data.
    """
    index = find_column(columns, wanted)
    if index is not None:
        return index
    if wanted:
        raise InvalidInput(f"{where}: there is no column {wanted!r}; check --participant against the header")
    if _is_redcap(columns):
        return 0  # A REDCap project can rename its record id field, but it is always the first field.
    raise InvalidInput(
        f"{where}: found {counted(len(columns), 'column')}, but no participant column such as record_id or USUBJID. "
        "Check that the file is a supported export, and name the column with --participant"
    )


def require_participant(cells: Sequence[object], index: int, column: str, where: str) -> object:
    """Return the participant of a table row. Raise InvalidInput if the row is a total, a header or a note."""
    participant = cells[index]
    if not isinstance(participant, str):
        return participant
    text = " ".join(participant.casefold().split())
    if _SUMMARY.fullmatch(text.strip("*=-#. ")):
        raise InvalidInput(f"{where}: this is a total or another summary row, not a participant's data; remove it")
    if _folded(text) in (_folded(column), *PARTICIPANT_COLUMNS):
        raise InvalidInput(f"{where}: this is a second header row; remove it, or pass each export as a separate file")
    if (text.startswith("# ") or text.count(" ") >= 2) and sum(cell not in ("", None) for cell in cells) == 1:
        raise InvalidInput(f"{where}: this is a note without any data; remove it")
    return participant


def _is_redcap(columns: Sequence[str]) -> bool:
    """Check for the columns that REDCap adds after the record id, in exports with raw values or with labels."""
    added = [name.startswith("redcap_") or name.endswith("_complete") or name == "Complete?" for name in columns]
    return any(added) and not added[0] and bool(columns[0])


def _folded(name: str) -> str:
    return "_".join(name.casefold().lstrip("\ufeff").replace("-", " ").split())
