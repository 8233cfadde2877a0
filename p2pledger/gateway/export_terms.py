"""Define the parameters of a bulk export, and the kinds of line that its files contain."""

import msgspec

PROOFS, OUTCOMES = "proofs", "OperationOutcome"
"""The two kinds of line that are not records."""


class ExportCriteria(msgspec.Struct, frozen=True):
    """The optional parameters of an export."""

    group: str | None = None
    """The id of the Group whose members are exported."""
    since: str | None = None
    """Only records that have changed since this time are exported."""
    filters: tuple[tuple[str, tuple[tuple[str, str], ...]], ...] = ()
    """The searches in `_typeFilter`, each with its type. A record must match one of those for its type, if any."""
    has_ignored: bool = False
    """Whether the client asked for lenient handling, and a parameter or a type was ignored."""
    until: str | None = None
    """Only records that have not changed since this time are exported."""

    def searches(self, resource_type: str) -> list[tuple[tuple[str, str], ...]]:
        """Return the parameters of the searches that together find the records of this type."""
        return [parameters for name, parameters in self.filters if name == resource_type] or [()]
