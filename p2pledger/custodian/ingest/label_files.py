"""Load the labelling policy from the copies of the label files that all machines share
(`custodian/two_machines/operator_files.py`).
"""

from collections.abc import Mapping
from functools import partial
from pathlib import Path

from p2pledger.custodian.ingest.labelling import PROGRAM_FILE, LabellingFailed, LabellingPolicy, label_names, label_path
from p2pledger.custodian.service.database import custodian_of, open_tables
from p2pledger.custodian.two_machines.operator_files import FileGroup, OperatorFiles, read_file
from p2pledger.health.fhir.code_tables import UNCLASSIFIED
from p2pledger.home.home import Home
from p2pledger.primitives.errors import InvalidInput
from p2pledger.service.database.store import Store


class LabelFiles:
    """A `labels` folder and the table beside it. Its calls block, and raise InvalidInput or StoreError."""

    def __init__(self, folder: Path, store: Store, local: Store) -> None:
        """`store` and `local` are as for `OperatorFiles`."""
        self.folder = folder
        names, path_of = partial(label_names, folder), partial(label_path, folder)
        self.files = OperatorFiles(store, local, FileGroup("label tables", names, path_of, frozenset([PROGRAM_FILE])))

    def policy(self) -> LabellingPolicy:
        """Store this machine's edits, and return the policy that is in force."""
        try:
            contents = self.files.read()
            return LabellingPolicy.of_folder(self.folder) if contents is None else self.policy_of(contents)
        except InvalidInput as error:
            raise LabellingFailed(str(error)) from error

    def policy_of(self, contents: Mapping[str, bytes]) -> LabellingPolicy:
        """Return the policy in these copies. A program is never run from the database, so it must be installed here."""
        path = label_path(self.folder, PROGRAM_FILE)
        if PROGRAM_FILE in contents and read_file(path) != contents[PROGRAM_FILE]:
            raise InvalidInput(
                f"the other machines use another labelling program than {path}; install the same one here"
            )
        return LabellingPolicy.of_files(contents, self.folder)

    def unclassified(self) -> bytes | None:
        """Return the table of unclassified codes to which new rows should be added, or None for this machine's file."""
        return self.files.unless_edited(UNCLASSIFIED)


def open_labels(home: Home) -> LabelFiles:
    """Open the label tables of the organisation that owns a home."""
    tables = open_tables(home, custodian_of(home))
    return LabelFiles(home.layout.labels, tables, tables.local)
