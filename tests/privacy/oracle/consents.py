"""What patients decide: permissions, objections and blocks, and the merges that carry restrictions further."""

from dataclasses import dataclass
from typing import Literal, get_args

ANYBODY = "anybody"
CARE = ("TREAT", "HPAYMT", "HOPERAT")
EXPIRY_S = 200.0
"""When the consents that expire do so, in seconds after the start of a case."""
Suspicion = Literal["old number", "second number"]
"""The survivor's Patient has no link, but lists the duplicate's record number: marked as old, or beside its own."""


@dataclass(frozen=True, slots=True)
class Selection:
    """Some of a chart's records, readers or purposes."""

    kind: Literal["label", "year", "class", "record", "visit", "author", "person", "purpose"]
    value: str


@dataclass(frozen=True, slots=True)
class Consent:
    """One signed document or paper form."""

    number: int
    """Consents and merges are numbered in the order in which they are made."""
    chart: str
    kind: Literal["permission", "objection", "block"] = "permission"
    reader: str = ANYBODY
    """Anybody, a hospital, a member of our staff, or in a block also a role."""
    purposes: tuple[str, ...] = CARE
    """Empty in a block, and in an objection to every purpose."""
    labels: tuple[str, ...] | None = ()
    """The sensitive labels that a permission extends to. None means all."""
    only: Selection | None = None
    excludes: Selection | None = None
    psychiatrist: str | None = None
    """A member of staff to whom a permission for anybody also opens psychiatric records."""
    forbids_glass: bool = False
    on_paper: bool = False
    expires: bool = False
    by_carer: bool = False
    is_signed_elsewhere: bool = False
    """Whether her wallet only sends it to the chain, so that the vault service has yet to learn that she signed."""

    @property
    def marker(self) -> str:
        """Text that occurs in the FHIR Consent, and nowhere else."""
        return f"MARKCONSENT{self.number}KRAM"

    @property
    def restricts(self) -> bool:
        """Whether the document contains a restriction."""
        return self.kind != "permission" or self.excludes is not None


@dataclass(frozen=True, slots=True)
class Merge:
    """The statement, or only the suspicion, that two charts at one hospital belong to one person."""

    number: int
    survivor: str
    duplicate: str
    how: Literal["desk", "links", "survivor's link", "duplicate's link", "number", "survivor's number"] | Suspicion = (
        "desk"
    )
    """At the desk, or on the upstream server: by links on both or one of the Patients, or by the old record number."""
    has_vanished: bool = False
    """Whether the links were removed later, which nobody has confirmed."""

    @property
    def awaits_review(self) -> bool:
        """Whether the two may be different people. Then only the duplicate's restrictions reach the survivor."""
        return self.how in get_args(Suspicion)

    def other(self, chart: str) -> str | None:
        return {self.survivor: self.duplicate, self.duplicate: self.survivor}.get(chart)
