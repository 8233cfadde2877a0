"""The custodian evaluates a search, so that a vault chart of any length releases keys only for the page."""

from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from p2pledger.client.access_marks import needs_no_keys
from p2pledger.custodian.client import ChartListing, CustodianClient
from p2pledger.gateway.sources import vault_search, vault_sessions
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.wholes import Whole
from p2pledger.records.wire.custodian_wire import ShowAccess
from p2pledger.records.wire.service import Caller
from tests.support.custodian.stage import GATEWAY, PARTNER, STRANGER
from tests.support.health.world import PID
from tests.unit.gateway.place import ids
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.vaults import finding, vault_place

pytestmark = pytest.mark.slow
SEARCH = "Observation?patient=ann&"


@pytest.fixture
async def vault(tmp_path):
    """Ann has the results 1 to 6, one a day, with the codes `odd` and `even`. A seventh is hidden."""
    async with vault_place(tmp_path, sample=False) as place:
        codes = [{"coding": [{"system": "urn:s", "code": code}]} for code in ("even", "odd")]
        results = (finding(str(day), code=codes[day % 2], effectiveDateTime=f"2020-01-0{day}") for day in range(1, 7))
        await place.take(*results, finding("virus", **HIV))
        yield place


def spy(monkeypatch, owner, name):
    calls, usual = [], getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *given, **named: calls.append(given) or usual(*given, **named))
    return calls


async def test_only_the_page_is_opened_in_a_chart_of_several_accesses(vault, monkeypatch):
    monkeypatch.setattr(vault_sessions, "_SCOPE_MAX", 4)
    monkeypatch.setattr(vault_search, "_OPENED_MAX", 2)
    released = spy(monkeypatch, vault_sessions, "read_records")

    async def search(path):
        released.clear()
        answer = await vault.ask("GET", path)
        assert all(len(ticket.scope) <= 4 for _, _, ticket, _ in released)
        return "".join(ids(answer)), answer.json()["total"], sum(len(refs) for *_, refs in released)

    assert await search(SEARCH + "code=odd&_sort=-date&_count=1") == ("5", 3, 1)
    assert await search(SEARCH + "code:not=urn:s|odd&date=gt2020-01-02&_sort=date") == ("46", 2, 2)
    assert await search(SEARCH + "_sort=code,-date&_count=4") == ("6425", 6, 4)
    assert await search(SEARCH + "code=none") == ("", 0, 1), "the validators judge even an empty answer"
    assert (await search("Observation/$lastn?patient=ann&code=odd,even"))[:2] == ("65", 2)
    links = (await vault.ask("GET", SEARCH + "_sort=date&_count=2")).json()["link"]
    (following,) = (one["url"] for one in links if one["relation"] == "next")
    assert await search(following.removeprefix(f"{vault.url}/")) == ("34", 6, 2)


async def test_without_a_total_only_the_newest_records_are_searched(vault, monkeypatch):
    monkeypatch.setattr(vault_search, "_GROWTH", 2)
    asked, paths, shown = (
        spy(monkeypatch, CustodianClient, "matches"),
        [SEARCH + "status=final&_total=none&_count=1"],
        [],
    )
    while paths:
        answer = await vault.ask("GET", paths[0].removeprefix(f"{vault.url}/"))
        assert "total" not in answer.json() and (shown or [len(one.wanted) for *_, one in asked] == [2])
        shown += ids(answer)
        paths = [one["url"] for one in answer.json()["link"] if one["relation"] == "next"]
    assert shown == [*"654321"]


async def test_the_oldest_session_ends_when_all_together_list_too_much(vault, monkeypatch):
    monkeypatch.setattr(vault_sessions, "_LISTED_MAX", 8)
    vault.hospital.staff("dr-weber,physician,,", "dr-roth,physician,,")
    requested = spy(monkeypatch, vault_sessions, "ask_for")
    for who, accesses in ("dr-weber", 1), ("dr-weber", 1), ("dr-roth", 2), ("dr-weber", 3):
        assert ids(await vault.ask("GET", SEARCH + "_count=1", who=who)) == ["6"] and len(requested) == accesses


async def test_the_gateway_evaluates_the_search_for_an_old_service(vault, monkeypatch):
    async def refuse(*_):
        raise Rejected(Code.E_FORMAT, "unknown request")

    monkeypatch.setattr(vault.hospital.dispatcher, "_handle_search", refuse)
    assert ids(await vault.ask("GET", SEARCH + "code=odd&_sort=date")) == ["1", "3", "5"]


async def test_only_what_the_reader_may_open_is_searched(vault, monkeypatch):
    asked = spy(monkeypatch, CustodianClient, "matches")
    await vault.ask("GET", SEARCH + "status=final")
    ((_, reader, request),), filters = asked, vault.hospital.dispatcher.filters
    stored = vault.hospital.ward.vault
    (hidden,) = {one.ref(entry.index) for one in stored.chart(PID) for entry in one.entries} - {*request.scope}
    for wrong in replace(request, wanted=(hidden,)), replace(request, scope=(hidden, *request.scope[1:]), wanted=()):
        with pytest.raises(Rejected, match="E_SCOPE"):
            await filters.answer(reader.account, wrong)
    with pytest.raises(Rejected, match="E_ROLE"):
        await filters.answer(STRANGER.public, request)
    listings = spy(monkeypatch, filters.lists, "by_ref")
    await filters.answer(reader.account, replace(request, colleague=STRANGER.public))
    assert [colleague for *_, colleague in listings] == [None], "a colleague who has not signed opens nothing"
    monkeypatch.setattr(stored, "withheld", lambda: frozenset({str(request.wanted[0])}))
    reply = await filters.answer(reader.account, request)
    assert (len(reply.matches), reply.unsearched) == (5, request.wanted[:1])


async def test_no_record_is_searched_that_contradicts_the_logged_access(vault, monkeypatch):
    asked = spy(monkeypatch, CustodianClient, "matches")
    await vault.ask("GET", SEARCH + "status=final")
    ((_, reader, request),), filters = asked, vault.hospital.dispatcher.filters
    found = await filters.readers.access(ShowAccess(request.access_id, reader.account))
    others = [{name: (bytes(16),)} for name in ("compartments", "classes", "authors", "encounters", "records")]
    for declared in {"months": (202001, 202001)}, {"months": (201901, 201912)}, *others:
        logged = replace(found, request=replace(found.request, **declared))
        monkeypatch.setattr(type(filters.readers), "access", AsyncMock(return_value=logged))
        matches = (await filters.answer(reader.account, request)).matches
        assert len(matches) == (6 if declared == {"months": (202001, 202001)} else 0), declared


async def test_own_keys_spare_the_validators_and_go_only_to_our_gateways(vault, monkeypatch):
    dispatcher = vault.hospital.dispatcher
    dispatcher.fetch_for_keys = lambda caller, fetch: vault.hospital.records.fetch(caller.key, fetch)
    released, asked = spy(monkeypatch, vault_sessions, "read_records"), spy(monkeypatch, CustodianClient, "with_keys")
    assert ids(await vault.ask("GET", SEARCH + "code=odd")) == ["5", "3", "1"] and not released
    ((_, reader, request),) = asked
    assert needs_no_keys(request.access_id), "her log must not say that nothing was released"
    with pytest.raises(Rejected, match="shows as a gateway's"):
        await vault.custodian.with_keys(reader, replace(request, access_id=bytes(16)))
    others = [Caller(reader.account, None, one) for one in (None, PARTNER.public, dispatcher._console)]
    dispatcher._own.add(dispatcher._console)
    for caller in *others, Caller(STRANGER.public, None, GATEWAY.public):
        with pytest.raises(Rejected, match="E_ROLE"):
            await dispatcher.answer(caller, request)


async def test_a_bare_total_opens_one_record(vault, monkeypatch):
    released = spy(monkeypatch, vault_sessions, "read_records")
    for filters, total in ("", 6), ("&code=odd", 3):
        assert (await vault.ask("GET", f"{SEARCH}_summary=count{filters}")).json()["total"] == total
    assert [len(refs) for *_, refs in released] == [1, 1]


async def test_the_reader_is_told_if_one_of_the_listed_parts_is_denied(vault, monkeypatch):
    """With a hidden visit, the custodian lists a part for every 64 others, and a consent may allow only one."""
    list_whole, decide_all = vault_sessions.listing_of, vault_sessions.Decisions.decide

    async def list_halves(*given):
        (part,) = (await list_whole(*given)).parts
        return ChartListing([part.at(range(3)), part.at(range(3, 6))])

    async def decide_first(self, requester, requests, **more):
        return await decide_all(self, requester, requests[:1], **more)

    monkeypatch.setattr(vault_sessions, "listing_of", list_halves)
    monkeypatch.setattr(vault_sessions.Decisions, "decide", decide_first)
    answer = await vault.ask("GET", SEARCH)
    assert answer.json()["total"] == 3 and "Records are missing" in answer.text


async def test_the_links_of_a_hidden_visit_are_followed_again_only_when_the_chart_changes(vault, monkeypatch):
    wholes, excluded = vault.hospital.dispatcher.filters.lists.wholes, Whole(frozenset({bytes(16)}))
    for name in "new", "newer":
        await vault.take(finding(name))
        decrypted = spy(monkeypatch, vault.hospital.ward.vault, "chart")
        assert wholes.of(PID, excluded) == wholes.of(PID, excluded) and len(decrypted) == 1
