"""Prior authorisation: a hospital asks, the insurer grants a number of units, and no unit is billed twice."""

from typing import NamedTuple

from p2pledger.contracts import Call, Hash, Id, Table, action, emit, require

DAY_MS = 24 * 60 * 60 * 1000
UNITS_MAX = 1000


class Case(NamedTuple):
    """A request for treatment. The patient and the diagnosis are in the papers, which stay off the chain."""

    provider: Id
    insurer: Id
    stage: str
    units: int
    until_ms: int
    papers: Hash


class Asked(NamedTuple):
    case: Id
    insurer: Id
    units: int


class Decided(NamedTuple):
    case: Id
    stage: str
    units: int


class Claimed(NamedTuple):
    case: Id
    units: int
    left: int


cases = Table[Id, Case]()
invoices = Table[tuple[Id, Hash], int]()


def acts_for(call: Call, organisation: Id) -> bool:
    """Tell whether the caller is the organisation itself, or one of its claims staff."""
    return call.caller == organisation or (call.organisation == organisation and "claims" in call.roles)


@action
def ask(call: Call, case: Id, insurer: Id, units: int, papers: Hash) -> None:
    """Open a case under a random id."""
    require(call.kind == "hospital" or "physician" in call.roles, "only hospitals and physicians can ask")
    require(insurer != call.organisation, "a provider cannot authorise itself")
    require(case not in cases, "this case already exists")
    require(0 < units <= UNITS_MAX, "the number of units is out of range")
    cases[case] = Case(call.organisation, insurer, "asked", units, 0, papers)
    emit(Asked(case, insurer, units))


@action
def grant(call: Call, case: Id, units: int, days: int) -> None:
    """Decide a case. Granting no units denies it."""
    found = cases[case]
    require(acts_for(call, found.insurer), "only the insurer can decide a case")
    require(found.stage == "asked", "this case is already decided")
    require(0 <= units <= found.units, "grant between zero and the units that were asked for")
    require(0 < days <= 366, "an authorisation lasts 1 to 366 days")
    stage = "granted" if units > 0 else "denied"
    cases[case] = found._replace(stage=stage, units=units, until_ms=call.time_ms + days * DAY_MS)
    emit(Decided(case, stage, units))


@action
def claim(call: Call, case: Id, invoice: Hash, units: int) -> None:
    """Bill some of the granted units."""
    found = cases[case]
    require(acts_for(call, found.provider), "only the provider can bill a case")
    require(found.stage == "granted", "this case is not granted")
    require(call.time_ms < found.until_ms, "this authorisation has expired")
    require((case, invoice) not in invoices, "this invoice was billed before")
    require(0 < units <= found.units, "bill between one unit and the units that are left")
    invoices[case, invoice] = units
    cases[case] = found._replace(units=found.units - units)
    emit(Claimed(case, units, found.units - units))
