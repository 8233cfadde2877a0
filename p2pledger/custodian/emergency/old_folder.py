"""Import the folder in which releases up to 0.3.0 keep emergency summaries. It can be interrupted and repeated.

capsules/<pid>         each patient's newest summary
openings/<number>      one journal entry each
anchored               how many entries are on the chain
"""

import re
from collections.abc import Mapping
from pathlib import Path

from p2pledger.custodian.emergency.journal import ORGANISATION, Journal
from p2pledger.custodian.file_import import import_files, read_old, remove_files
from p2pledger.home.files import make_folder, put_private, sync_folder
from p2pledger.home.paths import exists, glob, is_dir
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import InvalidInput
from p2pledger.records.emergency import read_capsule
from p2pledger.service.database.rows import Rows
from p2pledger.service.database.store import Store

CAPSULES = "emergency summaries"
_CONFLICTS = "conflicting-openings"


def import_folder(folder: Path, store: Store) -> None:
    """Move whatever the folder has into the store. Blocks, and raises StoreError or ConfigError."""
    import_files(folder / "capsules", "[0-9a-f]{32}", store, _keep_capsules)
    if not is_dir(folder / "openings") and not exists(folder / "anchored"):
        return
    anchored = (read_old(folder / "anchored") or b"").strip()  # If it is damaged, the chain reports the duplicates.
    paths = [path for path in glob(folder, "openings/*") if re.fullmatch("[0-9]+", path.name)]
    entries = {int(path.name): data for path in paths if (data := read_old(path)) is not None}
    parted = Journal(store).adopt(ORGANISATION, entries, int(anchored) if anchored.isdigit() else 0)
    keep_conflicts(folder, {number: entries[number] for number in parted})
    remove_files(folder / "openings", sorted(paths, reverse=True))  # What is left must show where two copies part.
    remove_files(folder, [folder / "anchored"])


def keep_conflicts(folder: Path, entries: Mapping[int, bytes]) -> None:
    """Durably keep encoded entries whose numbers other openings have. Raises StoreError."""
    for number, data in entries.items():
        make_folder(folder / _CONFLICTS)
        put_private(folder / _CONFLICTS / f"{number:08d}-{sha256(data)[:4].hex()}", data)
        sync_folder(folder / _CONFLICTS)


def conflicts_in(folder: Path) -> list[Path]:
    """Return the files of `keep_conflicts`."""
    return sorted(glob(folder, f"{_CONFLICTS}/[0-9]*"))


def _keep_capsules(rows: Rows, files: Mapping[str, bytes]) -> None:
    found = {bytes.fromhex(name): data for name, data in files.items()}
    stored = rows.get_many(CAPSULES, found)
    newer = (pid for pid in found if pid not in stored or _made_ms(found[pid]) > _made_ms(stored[pid]))
    rows.put(CAPSULES, {pid: found[pid] for pid in newer})


def _made_ms(data: bytes) -> int:
    try:
        return read_capsule(data).made_ms
    except InvalidInput:  # It is reported when somebody opens it, unless there is an intact one.
        return -1
