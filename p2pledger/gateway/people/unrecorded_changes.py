"""Remember what the changes to Patient resources mean for their charts, until the custodian's database has them.

Memory is enough, because a chart's Patient is read again before the chart is shown.
"""

from collections.abc import Iterable

from p2pledger.records.wire.enrolment_wire import UnrecordedChange


class UnrecordedChanges:
    """The changes that this process has met, by the FHIR id of the patient whose chart was asked for."""

    def __init__(self) -> None:
        self._changes: dict[str, UnrecordedChange] = {}
        self._incomplete = set[str]()
        self.recorded = 0
        """How many have been recorded since the start. Lookups from before that may lack a duplicate's chart."""

    def of(self, patient: str) -> UnrecordedChange | None:
        """Return a patient's change, if she has one."""
        return self._changes.get(patient)

    def snapshot(self) -> dict[str, UnrecordedChange]:
        """Return all changes as they are now."""
        return dict(self._changes)

    def note(self, patient: str, change: UnrecordedChange) -> None:
        """Add to a patient's change. No restriction is dropped, because replies can arrive out of order."""
        earlier = self._changes.get(patient, change)
        inherited = tuple(dict.fromkeys((*earlier.inherited, *change.inherited)))
        self._changes[patient] = UnrecordedChange(inherited, change.lacks_charts)

    def forget(self, patient: str, change: UnrecordedChange) -> None:
        """Drop a change that is now recorded, unless a newer one has been noted meanwhile."""
        if self._changes.get(patient) is change:
            del self._changes[patient]
            self.recorded += 1

    def note_loss(self, patient: str, *, is_incomplete: bool) -> None:
        """Note whether the database lacks one of a patient's duplicates because of a restore."""
        if is_incomplete:
            self._incomplete.add(patient)
        elif patient in self._incomplete:
            self._incomplete.remove(patient)
            self.recorded += 1

    def has_lost_chart(self, patient: str) -> bool:
        """Return whether a patient has a duplicate whose chart cannot be shown, because a restore has lost its id."""
        return patient in self._incomplete

    def lacks_charts(self, patient: str) -> bool:
        """Return whether a patient has a duplicate whose chart cannot be shown, because it is not enrolled yet."""
        return (change := self.of(patient)) is not None and change.lacks_charts


def inherited_by(pid: bytes, changes: Iterable[UnrecordedChange]) -> list[bytes]:
    """Return the identities whose restrictions these changes bring to a patient."""
    return [source for change in changes for heir, source in change.inherited if heir == pid]
