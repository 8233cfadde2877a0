"""Decide which patient a request means by a number, and refuse a search by a number that several patients have.

The identifier table and the upstream server each know numbers that the other lacks. Merged charts are one patient.
"""

from collections.abc import Collection, Sequence

from p2pledger.gateway.disclosure.authoriser import ACCESS_MS
from p2pledger.gateway.disclosure.prediction import PatientChart
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.second_signature import requester_of
from p2pledger.gateway.people.directory import PeopleDirectory
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.requests import NOBODY
from p2pledger.service.http.errors import Fault, RequestError

_CANDIDATES_MAX = 8
"""The most charts that are examined for one number. A number that more patients have is a placeholder."""


async def holders_in_table(query: RecordQuery, directory: PeopleDirectory, number: str) -> list[str]:
    """Return an id for each patient who has a number in the identifier table, or NOBODY for one who has no id."""
    holders = await directory.holders(number)
    if (own := query.caller.patient) is not None:
        return [own] if any(own in ids for ids in holders) else []
    return [next(iter(ids), NOBODY) for ids in holders]


async def holders_with(
    query: RecordQuery, directory: MemberDirectory, number: str, on_server: Collection[str]
) -> list[str]:
    """Like `holders_in_table`, given the ids of the upstream server's Patients that list the number.

    If the table has several patients, the server decides, because the table remembers a number that was mistyped once.
    """
    if (own := query.caller.patient) is not None and own in on_server:
        return [own]
    if own is not None or not on_server:
        return await holders_in_table(query, directory, number)
    holders = await directory.holders(number)
    if len(on_server) == 1 and (len(holders) != 1 or {*on_server} <= {*holders[0]}):
        return [*on_server]
    found, charts = list[str](), set[str]()
    for patient in sorted(on_server)[:_CANDIDATES_MAX]:
        if patient not in charts:
            found.append(patient)
            charts.update((patient, *await directory.merged(patient)))  # This enrols her at first sight.
    holders, ours = await directory.holders(number), directory.custodian.organisation
    is_another = len(holders) == 1 and charts.isdisjoint(holders[0])
    if is_another and await directory.pid_at(ours, directory.people, found[0]) is not None:
        found.append(next(iter(holders[0]), NOBODY))
    return found if charts.issuperset(on_server) else [*found, NOBODY]


def only_holder(holders: Sequence[str]) -> str | None:
    """Return the patient who has a number, or None if several have it or there is no chart."""
    return holders[0] if len(holders) == 1 and holders[0] != NOBODY else None


async def chart_to_search(
    query: RecordQuery, directory: PeopleDirectory, holders: Sequence[str], named: str | None, resource_type: str
) -> str:
    """Return the patient of a search by number, which may have `named` her by id too. Raises RequestError.

    A reader who may open none of the charts is not told that several have the number, and is refused as for NOBODY.
    """
    if named is not None:
        return named if named in holders else NOBODY
    if len(holders) < 2 or query.caller.is_patient or not isinstance(directory, MemberDirectory):
        return only_holder(holders) or NOBODY
    requester, charts = await requester_of(query, await directory.member(query.caller), directory, ACCESS_MS), []
    for patient in (one for one in holders[:_CANDIDATES_MAX] if one != NOBODY):
        pid = await directory.pid_for(patient, requester.purpose)
        if pid and await (await PatientChart.of(directory, pid, resource_type)).is_open_by_policies(requester):
            charts.append(f"Patient/{patient}")
    if not charts:
        return NOBODY
    text = (
        "This number is on file for more than one patient. Search by id instead, and check the name and date of birth: "
        f"{', '.join(charts)}. Tell the front desk."
    )
    raise RequestError(Fault(409, "multiple-matches", text))
