"""The result of one of `doctor`'s checks of a member. `member.py` lists the checks."""

from dataclasses import dataclass, field

from p2pledger.client.doctor import DoctorFinding
from p2pledger.client.expiry import Expiry


@dataclass(slots=True)
class Checkup:
    """What is wrong at a member now, and what may go wrong later."""

    member: str
    findings: list[DoctorFinding] = field(default_factory=list)
    remarks: list[DoctorFinding] = field(default_factory=list)
    summary: dict[str, str] = field(default_factory=dict)
    """Lines for the head of the report, by label. The labels are also keys of its JSON form."""
    certificates: list[Expiry] = field(default_factory=list)
    check: str = ""
    """The name of the check, which labels its findings in the report and in the metric."""

    def fail(self, reason: str, remedy: str) -> None:
        """Report a problem that makes `doctor` fail."""
        self.findings.append(DoctorFinding(self.member, reason, remedy))

    def note(self, reason: str, remedy: str) -> None:
        """Report something that needs no action yet."""
        self.remarks.append(DoctorFinding(self.member, reason, remedy))
