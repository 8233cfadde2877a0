"""Claims: price each line by the insurer's fee schedule, and apply the plan's deductible and coinsurance.

It reads the licences of the contract `credentialing`, which must be deployed first. A plan's id is a random handle that
the insurer gives to its member. Every member of the consortium can see which codes were billed under a handle.
"""

from typing import NamedTuple

from p2pledger.contracts import Call, Code, ForeignTable, Hash, Id, Index, Table, action, emit, require, sha256

UNITS_MAX = 999
FEE_CENTS_MAX = 1_000_000_000


class Licence(NamedTuple):
    """The first fields of a licence. This contract needs no others."""

    status: str
    until_ms: int


class Plan(NamedTuple):
    insurer: Id
    deductible_left: int
    percent: int


class Line(NamedTuple):
    code: Code
    units: int


class Claim(NamedTuple):
    hospital: Id
    insurer: Id
    stage: str
    lines: tuple[Line, ...]
    allowed: int
    payable: int


class Adjudicated(NamedTuple):
    claim: Hash
    allowed: int
    payable: int


class Paid(NamedTuple):
    claim: Hash


licences = ForeignTable[Code, Licence]("credentialing", "licences")
fees = Table[tuple[Id, Code], int]()
plans = Table[Id, Plan]()
claims = Table[Hash, Claim]()
by_insurer = Index(claims, "insurer", "stage")
by_hospital = Index(claims, "hospital", "stage")


def acts_for(call: Call, organisation: Id) -> bool:
    """Tell whether the caller is the organisation itself, or one of its claims staff or services."""
    return call.caller == organisation or (call.organisation == organisation and "claims" in call.roles)


def is_licensed(npi: Code, time_ms: int) -> bool:
    licence = licences.get(npi, Licence("unknown", 0))
    return licence.status == "valid" and time_ms < licence.until_ms


@action
def set_fee(call: Call, code: Code, cents: int) -> None:
    """Set what the calling insurer allows for one unit of a procedure."""
    require(call.kind == "insurer", "only an insurer sets fees")
    require(0 <= cents <= FEE_CENTS_MAX, "the fee is out of range")
    fees[call.organisation, code] = cents


@action
def enrol(call: Call, plan: Id, deductible: int, percent: int) -> None:
    """Start a member's plan, or a new year of it. The insurer pays `percent` of what exceeds the deductible."""
    require(call.kind == "insurer", "only an insurer enrols members")
    require(plan not in plans or plans[plan].insurer == call.organisation, "this plan is another insurer's")
    require(deductible >= 0 and 0 <= percent <= 100, "the deductible or the percentage is out of range")
    plans[plan] = Plan(call.organisation, deductible, percent)


@action
def submit(call: Call, invoice: Code, plan: Id, npi: Code, lines: tuple[Line, ...]) -> None:
    """Adjudicate an invoice. The claim's key is the hash of the hospital's id and its invoice number."""
    require(acts_for(call, call.organisation), "only an organisation or its claims staff submit claims")
    claim = sha256(call.organisation, invoice)
    require(claim not in claims, "this invoice was submitted before")
    require(is_licensed(npi, call.time_ms), "the provider has no valid licence")
    require(plan in plans, "there is no such plan")
    require(len(lines) > 0, "a claim needs at least one line")
    found = plans[plan]
    allowed = 0
    for line in lines:
        fee = fees.get((found.insurer, line.code), -1)
        require(fee >= 0, "the insurer has no fee for one of the codes")
        require(0 < line.units <= UNITS_MAX, "the units of a line are out of range")
        allowed += fee * line.units
    deducted = min(found.deductible_left, allowed)
    payable = (allowed - deducted) * found.percent // 100
    plans[plan] = found._replace(deductible_left=found.deductible_left - deducted)
    claims[claim] = Claim(call.organisation, found.insurer, "open", lines, allowed, payable)
    emit(Adjudicated(claim, allowed, payable))


@action
def pay(call: Call, claim: Hash) -> None:
    """Record that the insurer has paid a claim."""
    require(claim in claims, "there is no such claim")
    found = claims[claim]
    require(acts_for(call, found.insurer), "only the insurer pays a claim")
    require(found.stage == "open", "this claim is paid")
    claims[claim] = found._replace(stage="paid")
    emit(Paid(claim))
