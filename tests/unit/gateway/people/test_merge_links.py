"""A restriction follows a merge on the upstream server however it is linked, and the log says what was refused."""

import json
from dataclasses import replace

import httpx2
import pytest

from p2pledger.gateway.people.changed_links import ChangedLinks, import_sweep_position
from p2pledger.gateway.upstream.client import Upstream
from p2pledger.gateway.upstream.traits import ServerTraits
from p2pledger.home.store_settings import Location
from p2pledger.primitives.errors import Code
from p2pledger.service.database.keys import StoreKeys
from p2pledger.service.database.store import Store
from p2pledger.service.http.errors import RequestError
from tests.unit.gateway.disclosure.test_leases import until_copied
from tests.unit.gateway.enrolling import MRN, hospital_in, link, peer_activity, person
from tests.unit.gateway.people.test_enrolment import object_with_wallet
from tests.unit.gateway.place import ids, observation
from tests.unit.gateway.twins import outage

RECORDED_POSITION = b'{"format":"p2pledger/links-position/1","since_ms":1767225600000}'


def by_number(value):
    return [{"type": "replaced-by", "other": {"identifier": {"system": MRN, "value": value}}}]


@pytest.mark.slow
async def test_a_link_by_number_on_the_duplicate_alone_brings_the_objection(tmp_path, monkeypatch):
    async with hospital_in(tmp_path, monkeypatch) as hospital:
        behind = hospital.place.behind
        hospital.has("ann", "twin", "ben", "old")
        behind.put(person("ben", id="namesake"))
        for name in ("twin", "old"):
            await hospital.directory("object", f"Patient/{name}", *hospital.form())
        behind.put(person("twin", link=by_number("ann"), **hospital.just_changed()))
        behind.put(person("old", link=by_number("ben"), **hospital.just_changed()))
        assert [(await hospital.pulses(name)).status_code for name in ("ann", "ben", "namesake")] == [403] * 3
        assert [one.pid for one in hospital.status("ann").merged] == [hospital.pid("twin")]
        assert not hospital.status("old").merged  # Two records have that number, so a clerk must decide.


@pytest.mark.slow
@pytest.mark.parametrize("sign", ["moved record", "changed duplicate"])
async def test_a_lease_notices_a_merge_within_its_second(tmp_path, monkeypatch, frozen_time, sign):
    async with hospital_in(tmp_path, monkeypatch, leases={"trust_s": 1}) as hospital:
        behind = hospital.place.behind
        object_with_wallet(hospital, "twin")
        hospital.has("ann", "ben")
        assert ids(await hospital.pulses("ben")) == ["pulse-ben"]
        frozen_time.now_s += 0.5
        assert [ids(await hospital.pulses("ann")) for _ in range(2)] == [["pulse-ann"]] * 2
        assert sum("_lastUpdated" in one for one in behind.asked) == 1
        if sign == "moved record":
            behind.put(person("ann", link=[link("replaces", "twin")]))
            behind.put(observation("pulse-twin", subject={"reference": "Patient/ann"}))
        else:
            behind.put(person("twin", link=by_number("ann"), **hospital.just_changed()))
            frozen_time.now_s += 0.5
        assert (await hospital.pulses("ann")).status_code == 403


@pytest.mark.slow
async def test_the_first_refresh_of_a_chart_shows_a_merge_that_no_link_reveals(tmp_path, monkeypatch, frozen_time):
    async with hospital_in(tmp_path, monkeypatch, rules=4, leases={"trust_s": 1}) as hospital:
        hospital.has("ann", "twin")
        pids = [await hospital.place.running.directory.pid(name) for name in ("ann", "twin")]
        await until_copied(hospital.place)
        assert ids(await hospital.pulses("ann")) == ["pulse-ann"]
        await hospital.registry.decide(*pids, is_merged=True)
        await until_copied(hospital.place)
        assert {*ids(await hospital.pulses("ann"))} == {"pulse-ann", "pulse-twin"}


@pytest.mark.slow
@pytest.mark.parametrize("rules", [3, 4])
async def test_a_refusal_that_only_a_review_causes_is_logged_as_a_denial(tmp_path, monkeypatch, rules):
    async with hospital_in(tmp_path, monkeypatch, rules=rules) as hospital:
        object_with_wallet(hospital, "twin", btg="never")
        await hospital.registry.change(lambda rows: rows.enter(hospital.pid("twin"), [(MRN, "twin")]))
        numbers = [{"system": MRN, "value": "ann"}, {"system": MRN, "value": "twin", "use": "old"}]
        hospital.place.behind.put(person("ann", identifier=numbers))
        hospital.place.behind.put(peer_activity("ann"))
        assert (await hospital.pulses("ann")).status_code == 403
        assert (await hospital.in_emergency("Observation?patient=ann")).status_code == 403
        assert hospital.log("ann") == [("TREAT", Code.E_NO_CONSENT), ("BTG", Code.E_BTG_FORBIDDEN)]


class Changes:
    """A server that lists the same Patients as changed, whatever time it is asked about."""

    def __init__(self, folder, *patients, status=200, lag_s=0):
        self.asked, self.followed = [], []
        self.entries = entries = [{"resource": one} for one in patients]
        head = {"resourceType": "Bundle", "type": "searchset", "meta": {"lastUpdated": "2026-01-03T00:00:00Z"}}

        def answer(request):
            self.asked.append(request.url.params["_lastUpdated"])
            return httpx2.Response(status, stream=httpx2.ByteStream(json.dumps(head | {"entry": entries}).encode()))

        upstream = Upstream(httpx2.AsyncClient(transport=httpx2.MockTransport(answer)), "http://127.0.0.1/fhir", 100)
        upstream = replace(upstream, traits=ServerTraits(index_lag_s=lag_s))
        self.store = Store(Location(folder / "gateway.db"), StoreKeys.derive(bytes(32), "gateway"))
        import_sweep_position(folder, self.store)
        self.links = ChangedLinks(upstream, self.store, 1, lambda: 1_800_000_000)

    async def follow(self, patient):
        self.followed.append(patient)


async def test_a_sweep_continues_where_the_last_run_stopped_by_the_servers_clock(each_database, tmp_path):
    (tmp_path / "links.json").write_bytes(RECORDED_POSITION)
    for since in ("ge2026-01-01T00:00:00Z", "ge2026-01-02T23:59:00Z"):
        server = Changes(tmp_path, person("ben"), person("twin", link=by_number("ann")))
        await server.links.sweep(server.follow)
        assert (server.asked, server.followed) == ([since], ["twin"])


async def test_an_incomplete_sweep_is_repeated_and_does_not_hold_up_newer_links(tmp_path):
    (tmp_path / "links.json").write_bytes(RECORDED_POSITION)
    server = Changes(tmp_path, person("twin", link=by_number("ann")))
    outcome = {"resourceType": "OperationOutcome", "issue": [{"severity": "warning", "code": "incomplete"}]}
    server.entries.append({"resource": outcome, "search": {"mode": "outcome"}})
    for _ in range(2):
        with pytest.raises(RequestError, match="502"):
            await server.links.sweep(server.follow)
    server.entries.pop()
    for _ in range(2):
        await server.links.sweep(server.follow)
    old, new = "ge2026-01-01T00:00:00Z", "ge2026-01-02T23:59:00Z"
    assert (server.asked, server.followed) == ([old, old, new, old, new], ["twin"] * 4)


async def test_a_new_gateway_searches_from_where_the_sweeps_have_got_once_it_can_read_that(tmp_path, mock_clock):
    (tmp_path / "links.json").write_bytes(RECORDED_POSITION)
    server = Changes(tmp_path, person("twin", link=by_number("ann")))
    with outage(server.store):
        assert await server.links.linking_to({(MRN, "ann")}) == {"twin"}
    mock_clock.jump(60)
    await server.links.count()
    assert server.asked == ["ge2027-01-15T07:59:00Z", "ge2026-01-01T00:00:00Z"]


@pytest.mark.parametrize(("lag_s", "since"), [(0, "ge2026-01-02T23:59:58Z"), (120, "ge2026-01-02T23:57:58Z")])
async def test_the_requests_of_one_second_share_a_search(tmp_path, mock_clock, lag_s, since):
    server = Changes(tmp_path, person("twin", link=by_number("ann")), lag_s=lag_s)
    for pause_s in (0, 0.9, 0.2):
        mock_clock.jump(pause_s)
        assert await server.links.linking_to({(MRN, "ann")}) == {"twin"}
    assert server.asked[1:] == [since]


@pytest.mark.parametrize("status", [200, 400])
async def test_a_server_that_refuses_or_ignores_the_search_is_left_alone(tmp_path, mock_clock, status):
    server = Changes(tmp_path, person("ben", meta={"lastUpdated": "2020-01-01T00:00:00Z"}), status=status)
    for _ in range(3):
        mock_clock.jump(60)
        assert await server.links.count() == 0
    assert len(server.asked) == 1
