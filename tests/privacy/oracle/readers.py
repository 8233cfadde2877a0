"""Who sends requests: our staff list, the limits of roles, and what a token says."""

from dataclasses import dataclass
from typing import Literal

CLINICAL_ROLES = ("physician", "nurse", "pharmacist")
SERVICE = "robot"
"""The one program that signs in by itself."""
CARER = "the carer"
"""A patient of the other hospital, whom our patients can appoint as their proxy."""


@dataclass(frozen=True, slots=True)
class Employee:
    """A row of the staff list."""

    role: str
    emergency: str = ""
    status: str = "active"
    expires: bool = False
    """Whether the contract ends when the consents expire."""


STAFF = {
    "dr-weber": Employee("physician", "emergency room"),
    "dr-klein": Employee("physician"),
    "dr-falso": Employee("physician", "FALSO"),
    "dr-away": Employee("physician", status="On Leave"),
    "nurse-ito": Employee("nurse", "emergency room"),
    "clerk-rossi": Employee("clerk"),
    "auditor-berg": Employee("auditor"),
    "claims-diaz": Employee("claims"),
    "researcher-roy": Employee("researcher"),
    SERVICE: Employee("pharmacist"),
}


@dataclass(frozen=True, slots=True)
class RoleLimits:
    """A section `[roles.ROLE]` or `[services.NAME]` of the gateway's settings."""

    types: tuple[str, ...] = ()
    months: int = 0
    purposes: tuple[str, ...] = ()


DEFAULT_LIMITS = {
    "claims": RoleLimits(("Patient", "Coverage", "Claim", "ExplanationOfBenefit", "Organization"), 0, ("HPAYMT",))
}


@dataclass(frozen=True, slots=True)
class Scope:
    """A SMART scope."""

    context: str
    type: str = "*"
    actions: str = "cruds"
    category: str | None = None

    def __str__(self) -> str:
        return f"{self.context}/{self.type}.{self.actions}" + f"?category={self.category}" * bool(self.category)


@dataclass(frozen=True, slots=True)
class Caller:
    """The token and the headers of a request."""

    subject: str
    scopes: tuple[Scope, ...] = (Scope("user"),)
    purpose: str | None = None
    patient: str | None = None
    """The only chart that the token is for."""
    is_patient: bool = False
    has_second_factor: bool = True
    gives_reason: bool = True
    """Whether a request to break the glass says why."""
    token: Literal["valid", "expired", "expiring"] = "valid"
    """One that is expiring does so together with the consents."""
    colleague: str | None = None
    """Who gives a second signature."""
    had_second_factor: bool = False
    """Whether the token tells of a second factor that was used an hour ago, which no longer counts."""

    def __str__(self) -> str:
        said = [" ".join(map(str, self.scopes)), self.purpose, self.patient and f"only for {self.patient}"]
        said += [self.colleague and f"with {self.colleague}"]
        said += ["no second factor"] * (not self.has_second_factor) + ["no reason"] * (not self.gives_reason)
        return f"{self.subject} ({', '.join(filter(None, said + [f'{self.token} token'] * (self.token != 'valid')))})"


def patient_herself(chart: str) -> Caller:
    return Caller(f"account-of-{chart}", (Scope("patient"),), patient=chart, is_patient=True)
