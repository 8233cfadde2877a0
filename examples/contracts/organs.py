"""A waiting list: an organ goes to the compatible candidate who is most urgent, and then has waited longest.

A candidate's id is a random handle that only the transplant centre can link to a patient.
"""

from typing import NamedTuple

from p2pledger.contracts import Call, Id, Index, OrderedTable, Table, action, emit, require

GROUPS = ("O", "A", "B", "AB")
URGENCY_MAX = 9
URGENCY_MS = 1000 * 24 * 60 * 60 * 1000
"""Each level of urgency counts as 1,000 days of waiting."""


class Place(NamedTuple):
    """A place on the list of one blood group. The lowest rank comes first."""

    group: str
    rank: int
    candidate: Id


class Candidate(NamedTuple):
    centre: Id
    group: str
    urgency: int
    since_ms: int


class Listed(NamedTuple):
    candidate: Id
    group: str


class Offered(NamedTuple):
    organ: Id
    candidate: Id
    centre: Id


candidates = Table[Id, Candidate]()
by_centre = Index(candidates, "centre")
waiting = OrderedTable[Place, bool](per="group")
offers = Table[Id, Id]()


def place_of(candidate: Id, found: Candidate) -> Place:
    return Place(found.group, found.since_ms - found.urgency * URGENCY_MS, candidate)


def enter(candidate: Id, entry: Candidate) -> None:
    require(0 <= entry.urgency <= URGENCY_MAX, "the urgency is out of range")
    candidates[candidate] = entry
    waiting[place_of(candidate, entry)] = True


def own_candidate(call: Call, candidate: Id) -> Candidate:
    require(candidate in candidates, "this candidate is not listed")
    found = candidates[candidate]
    require(call.caller == found.centre, "only the candidate's centre can change the entry")
    return found


@action
def add(call: Call, candidate: Id, group: str, urgency: int) -> None:
    """Put one of the calling hospital's patients on the list."""
    require(call.kind == "hospital", "only a hospital lists candidates")
    require(group in GROUPS, "unknown blood group")
    require(candidate not in candidates, "this candidate is listed already")
    enter(candidate, Candidate(call.organisation, group, urgency, call.time_ms))
    emit(Listed(candidate, group))


@action
def set_urgency(call: Call, candidate: Id, urgency: int) -> None:
    """Change a candidate's urgency. The time already waited still counts."""
    found = own_candidate(call, candidate)
    del waiting[place_of(candidate, found)]
    enter(candidate, found._replace(urgency=urgency))


@action
def withdraw(call: Call, candidate: Id) -> None:
    """Take a candidate off the list."""
    del waiting[place_of(candidate, own_candidate(call, candidate))]
    del candidates[candidate]


@action
def offer(call: Call, organ: Id, group: str) -> None:
    """Offer an organ of a donor with this blood group to the first compatible candidate, who leaves the list."""
    require(call.kind == "agency", "only an agency allocates organs")
    require(group in GROUPS, "unknown blood group")
    require(organ not in offers, "this organ was offered before")
    best: tuple[Place, ...] = ()
    for recipients in GROUPS:
        if group in ("O", recipients) or recipients == "AB":
            for place in waiting.first(1, recipients):
                if len(best) == 0 or place.rank < best[0].rank:
                    best = (place,)
    require(len(best) > 0, "no compatible candidate is waiting")
    chosen = best[0].candidate
    emit(Offered(organ, chosen, candidates[chosen].centre))
    offers[organ] = chosen
    del waiting[best[0]]
    del candidates[chosen]
