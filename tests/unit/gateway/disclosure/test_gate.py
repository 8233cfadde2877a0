"""The gate: nothing leaves without a grant, within the reader's limits, and nothing else can make an answer."""

import ast
import json
from dataclasses import replace
from pathlib import Path

import pytest

import p2pledger.gateway
from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.gate import NotGranted, Opened, Released, Unopened
from p2pledger.gateway.disclosure.grants import Basis, Grant
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.trail import LogEntry, Origin, Trail
from p2pledger.gateway.search.paging import Slice
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.service.http.auth.scopes import Scopes
from p2pledger.service.http.auth.tokens import Bearer
from p2pledger.service.role_limits import NO_LIMITS, RoleLimits

ANN, BEN = b"a" * 16, b"b" * 16
READ = LogEntry("read")
SINCE_2020 = RoleLimits(first_month=202001)


class Queue(list):
    async def keep(self, details):
        self.extend(details)


def query(scope="user/*.rs", limits=NO_LIMITS):
    caller = Bearer("https://login", "dr-weber", Scopes.parse(scope).within(limits), None, False, None, 2.0**40)
    return RecordQuery(caller, None, 0, trail=Trail(Origin(Queue(), lambda: 0, "https://fhir", None)))


def logged(asked):
    return [(one.pid, one.records) for one in asked.trail.origin.queue]


def result(name, year=2024):
    resource = {"resourceType": "Observation", "id": name, "effectiveDateTime": f"{year}-05-05"}
    return ExtractedResource(0, json.dumps(resource).encode(), resource)


def decided(pid):
    return Grant(Basis.DECISION, pid, "TREAT", (b"1" * 16,))


async def test_each_patient_whose_chart_was_opened_gets_the_records_that_were_shown():
    asked = query()
    records = decided(ANN).for_records([result("shown"), result("next page")])
    page = gate.select_granted(asked, records, Slice(0, 1), [decided(BEN)])
    released = await gate.release(asked, READ, page)
    assert (released.total, [one.name for one in released.matches]) == (2, ["Observation/shown"])
    assert sorted(logged(asked)) == [(ANN, ("Observation/shown",)), (BEN, ())]


async def test_a_record_is_logged_under_its_custodians_name_whatever_id_it_is_served_with():
    asked = query()
    (record,) = decided(ANN).for_records([result("7")])
    await gate.release(asked, READ, gate.select_granted(asked, [replace(record, item=result("at-vault.7"))]))
    assert logged(asked) == [(ANN, ("Observation/7",))]


async def test_a_record_that_no_grant_of_the_request_names_fails_the_request():
    asked, other = query(), query()
    page = gate.select_granted(asked, decided(ANN).for_records([result("1")]))
    of_another_request = gate.select_granted(other, decided(ANN).for_records([result("2")])).records[0]
    for stray in (of_another_request, replace(page.records[0], name="Observation/2")):
        with pytest.raises(NotGranted):
            await gate.release(asked, READ, page, [stray])
    with pytest.raises(NotGranted):
        await gate.release(query(), READ, gate.select_granted(query(), ()), document=b"a report")
    assert logged(asked) == []


async def test_a_page_is_released_once():
    asked = query()
    page = gate.select_granted(asked, decided(ANN).for_records([result("1")]))
    await gate.release(asked, READ, page)
    with pytest.raises(NotGranted):
        await gate.release(asked, READ, page)


def test_records_need_an_access_on_the_chain():
    with pytest.raises(AssertionError):
        Grant(Basis.DECISION, ANN).for_records([result("1")])


@pytest.mark.parametrize("basis", [one for one in Basis if one is not Basis.AUTHOR])
def test_limits_hold_for_every_basis_and_before_counting(basis):
    records = Grant(basis, ANN, "", (b"1" * 16,)).for_records([result("old", 2015), result("new")])
    page = gate.select_granted(query(limits=SINCE_2020), records, Slice(0, 1))
    assert (page.total, page.order, page.records) == (1, ("Observation/new",), (records[1],))
    assert gate.select_granted(query("user/Patient.rs"), records).total == 0


async def test_a_source_cannot_count_records_that_the_limits_need_to_look_into():
    async def open_page(wanted, counted):
        return Opened()

    for asked in (query(limits=SINCE_2020), query("user/Observation.rs?category=laboratory")):
        with pytest.raises(AssertionError):
            await gate.select(asked, [Unopened("Observation/1")], Slice(0, 0), open_page)
    dated = [Unopened("Observation/1", 201505), Unopened("Observation/2", 202405)]
    assert (await gate.select(query(limits=SINCE_2020), dated, Slice(0, 0), open_page)).order == ("Observation/2",)


async def test_nothing_else_can_make_or_change_a_released_answer():
    asked = query()
    released = await gate.release(asked, READ, gate.select_granted(asked, ()))
    with pytest.raises(AssertionError):
        Released((), (), 0, (), False, False, b"", object())
    with pytest.raises((TypeError, ValueError)):
        replace(released, document=b"a record")


MADE_ONLY_IN = {
    "Page": {"disclosure/gate.py"},
    "Released": {"disclosure/gate.py"},
    "GrantedRecord": {"disclosure/grants.py"},
    "HttpReply": {"api/responses"},
    "Response": {f"api/{one}.py" for one in ("middleware", "batch", "forwarding", "portal_access")}
    | {"health.py", "findings.py"},
    "shown": {"disclosure/gate.py"},
    "show": {"disclosure/gate.py"},
}


def test_answers_are_made_logged_and_checked_against_scopes_in_one_place():
    """A plain Response holds an error, or passes on one that a writer has made."""
    root, found = Path(p2pledger.gateway.__file__).parent, {name: set() for name in MADE_ONLY_IN}
    for path in root.rglob("*.py"):
        where = path.relative_to(root).as_posix()
        for node in ast.walk(ast.parse(path.read_text())):
            name = getattr(node.func, "id", getattr(node.func, "attr", "")) if isinstance(node, ast.Call) else ""
            if (kind := "Response" if name.endswith("Response") else name) in found:
                found[kind].add("api/responses" if where.startswith("api/responses/") else where)
    assert found == MADE_ONLY_IN
