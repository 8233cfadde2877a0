"""Connect a gateway's folder to its servers for one bulk enrolment. `bulk_enrolment.py` does the work."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import trio

from p2pledger.gateway.bulk_enrolment import BulkEnrolment, Finding, Position, import_enrolment_position
from p2pledger.gateway.people.patient_lists import NamedPatients, members_of
from p2pledger.gateway.wiring import GatewaySetup, upstream_patients
from p2pledger.primitives.errors import ConfigError
from p2pledger.records.vault import Progress


@dataclass(frozen=True, slots=True)
class EnrolmentRun:
    """Enrols the patients with the `named` ids, the members of a `group`, or else all of the upstream server's."""

    setup: GatewaySetup
    folder: Path
    named: list[str] | None
    group: str | None
    may_resume: bool

    async def run(self, progress: Progress, report: Callable[[Finding], None]) -> Position:
        """Enrol the patients and return the counts. Raise ConfigError if this gateway enrols nobody."""
        async with upstream_patients(self.setup) as patients:
            if patients is None:
                raise ConfigError(f"{self.folder} enrols no patients: it needs overlay mode and overlay.enrol = true")
            listed = None if self.named is None else NamedPatients(patients.upstream, self.named)
            listed = listed if self.group is None else await members_of(patients.upstream, self.group)
            store = self.setup.open_store()
            await trio.to_thread.run_sync(import_enrolment_position, self.folder, store)
            return await BulkEnrolment(patients, store, progress, report).run(listed, may_resume=self.may_resume)
