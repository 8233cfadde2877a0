"""Keep `unclassified.csv`, the table in which unknown codes and security labels wait to be classified.

It is an ordinary code table, whose new rows have the label `?`. It lies beside the `labels` folder, because earlier
releases would refuse to start with such rows inside.
"""

import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from p2pledger.health.fhir.code_systems import TAG, TEXT
from p2pledger.health.fhir.code_tables import UNDECIDED
from p2pledger.health.fhir.own_tables import table_rows
from p2pledger.home.files import put_private, sync_folder
from p2pledger.home.paths import exists
from p2pledger.primitives.text import text_of
from p2pledger.records.audit import csv_table

NAME_MAX = 200
_UNDECIDED_MAX = 2_000
"""The most rows of codes that wait in the file. Nobody classifies more at once, and every ingest has to read them."""
_BYTES_MAX = 64 * 1024 * 1024
_HEADER = "system,code,label,records,name"
_INTRODUCTION = """\
# Replace each ? with N (ordinary) or with labels such as HIV or PSY or R. Rows with a ? have no effect.\r
# A row whose system begins with tag: is a security label. Its records are restricted until you classify it.\r
"""


class UnknownCode(NamedTuple):
    """A code or security label, as a table's row would name it."""

    system: str
    code: str


def add_rows(
    path: Path, in_force: bytes | None, counts: Sequence[tuple[UnknownCode, int]], names: Mapping[UnknownCode, str]
) -> int:
    """Append rows, keeping the organisation's own rows, columns and separator. Return how many found no room.

    `in_force` is the content that all machines use, which may be newer than this one's file.
    """
    data = path.read_bytes() if in_force is None and exists(path) else in_force
    text = text_of(data, str(path), _BYTES_MAX) if data else ""
    rows = [cells for _, cells in table_rows(text, path.name)] if text else []
    listed = {UnknownCode(system, code) for system, code, _ in rows}
    room = max(0, _UNDECIDED_MAX - sum(label == UNDECIDED for _, _, label in rows))
    waiting = [one for one in counts if one[0] not in listed and _fits_a_row(one[0])]
    codes = [one for one in waiting if not one[0].system.startswith(TAG)]
    if new := [*(one for one in waiting if one[0].system.startswith(TAG)), *codes[:room]]:
        text = (text.rstrip("\r\n") or f"{_INTRODUCTION}{_HEADER}") + "\r\n"
        separator, columns = _layout_of(text)
        for code, count in new:
            row = {**code._asdict(), "label": UNDECIDED, "records": count, "name": names.get(code)}
            text += csv_table.csv_line(map(row.get, columns), separator)
        table_rows(text, path.name)  # A file that cannot be read would stop the gateway from starting.
        put_private(path, text.encode(csv_table.ENCODING))
        sync_folder(path.parent)
    return len(codes[room:])


def _layout_of(text: str) -> tuple[str, list[str]]:
    """Return the separator and the columns with which a spreadsheet has saved the file."""
    header = next(iter(re.findall(r"(?im)^(?!#)(?=.*\bsystem\b)(?=.*\bcode\b).*\blabels?\b.*", text)), None)
    separator = max(",;\t", key=(header or text).count)
    columns = header.lower().split(separator) if header else _HEADER.split(",")
    return separator, [column.strip('" \r').removeprefix("code ").replace("labels", "label") for column in columns]


def _fits_a_row(code: UnknownCode) -> bool:
    """Return whether a row would mean this code, rather than a comment, a prefix or a term."""
    is_plain = all(part.isprintable() and 0 < len(part) <= NAME_MAX for part in code)
    return is_plain and not (code.system.startswith("#") or code.system == TEXT or code.code.endswith("*"))
