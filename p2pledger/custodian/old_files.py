"""Import all files in which earlier releases keep a custodian's state, and tidy what a moved database brings along.

Each owner also imports its own files whenever it finds some, because a restored backup or a handover may bring them.
"""

from p2pledger.custodian import audit_result
from p2pledger.custodian.emergency import old_folder
from p2pledger.custodian.erasure import rows as erasure_rows
from p2pledger.custodian.reads.withheld import WithheldRows
from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.two_machines import machines
from p2pledger.custodian.wallet_recovery.guardian_copies import GuardianCopies
from p2pledger.home.home import Home
from p2pledger.home.paths import glob
from p2pledger.records.withheld import WithheldFile
from p2pledger.service.database import change_log


def import_old_files(home: Home, tables: Tables) -> None:
    """Move a home's old files into its store. It can be interrupted and repeated. Blocks, and raises StoreError."""
    layout = home.layout
    old_folder.import_folder(layout.emergency, tables)
    erasure_rows.import_folder(layout.erasures, tables)
    GuardianCopies(tables, layout.guardian_cards).import_folder()
    audit_result.import_file(layout.vault_audit, tables)
    WithheldRows(tables, WithheldFile(layout.withheld)).import_file()
    if not tables.is_shared:
        machines.forget_place(tables)
        with tables.transaction() as rows:
            change_log.discard(rows)
    elif any(len(path.name) == 32 for path in glob(layout.vault_backups, "*")):
        machines.add_backup_keeper(tables)
