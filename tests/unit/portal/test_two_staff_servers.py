"""Two staff servers on one database, behind a load balancer without sticky sessions."""

import time
from types import SimpleNamespace

import pytest
import trio

from p2pledger.portal.staff import devices, sessions
from p2pledger.portal.staff.open_emergencies import Emergency
from p2pledger.service.database.errors import LockBusy
from tests.support.custodian.database_probes import raw_bytes, unreachable
from tests.unit.portal.test_staff_server import consoles_in

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("each_database")]


async def statuses(consoles, cookies, call="me"):
    """Return what each server answers to a browser with these cookies."""
    found = []
    for server in consoles.servers:
        browser = consoles.browser(server)
        browser.cookies = cookies
        found.append((await browser.post(f"/staff/{call}")).status_code)
    return found


async def test_a_session_begins_and_ends_at_any_server_and_the_database_sees_nothing(tmp_path):
    async with consoles_in(tmp_path, servers=2) as consoles:
        (doctor, device), clerk = await consoles.approved("dr-weber"), await consoles.signed_in("clerk")
        cookies = [dict(one.cookies) for one in (doctor, clerk)]
        assert [await statuses(consoles, one) for one in cookies] == [[200, 200]] * 2

        emergency, first, second = Emergency("dr-weber", device.account, "MRN-4711"), *consoles.servers
        await first.requests.emergencies.add(emergency)
        assert await second.requests.emergencies.has(emergency)
        assert not await second.requests.emergencies.has(Emergency("clerk", device.account, "MRN-4711"))
        raw = raw_bytes(first.sessions.sign_ins.store).lower()
        hidden = ["weber", "clerk", "mrn-4711", *(value.lower() for one in cookies for value in one.values())]
        assert b"sessions by person" in raw and not [one for one in hidden if one.encode() in raw]

        await clerk.post("/staff/sign-out")
        assert [await statuses(consoles, one) for one in cookies] == [[200, 200], [401, 401]]
        assert await consoles.decide("end", "dr-weber", device) == 200
        assert await statuses(consoles, cookies[0]) == [401, 401]


async def test_a_sign_in_starts_one_session_and_only_in_time(tmp_path, monkeypatch):
    async with consoles_in(tmp_path, servers=2) as consoles:
        browser, landed = consoles.browser(), []
        there = (await browser.get("/staff/sign-in", params={"as": "clerk"})).headers["location"]
        begun = dict(browser.cookies)
        for _ in range(2):  # The provider issues a new code each time.
            browser.cookies = begun
            back = (await consoles.place.http.get(there)).headers["location"]
            landed.append((await browser.get(back)).headers["location"])
        assert landed == ["/?staff", "/?staff&refused=token"]
        browser = consoles.browser()
        back, later_s = await consoles.way_back(browser, "clerk"), time.time() + sessions.SIGN_IN_S
        monkeypatch.setattr(sessions, "time", SimpleNamespace(time=lambda: later_s))
        ((name, cookie),) = browser.cookies.items()
        for value in (cookie, f"9{cookie}"):
            browser.cookies = {name: value}
            assert (await browser.get(back)).headers["location"] == "/?staff&refused=token"


async def test_changes_to_one_persons_devices_at_two_servers_are_both_kept(tmp_path):
    async with consoles_in(tmp_path, servers=2) as consoles:
        (_, old), new = await consoles.approved("dr-weber"), consoles.new_key()
        assert await consoles.offer(await consoles.signed_in("dr-weber"), new) == 200
        first, second = (one.devices for one in consoles.servers)
        async with trio.open_nursery() as nursery, first._changing("dr-weber"):
            with pytest.raises(LockBusy):
                async with consoles.place.tables.locks.hold(devices.TABLE, b"dr-weber", wait_s=0):
                    pass
            nursery.start_soon(second.approve, "dr-weber", new.account, "root")
            nursery.start_soon(first.end, "dr-weber", old.account, "root")
        assert [one.state for one in await first.of("dr-weber")] == ["ended", "approved"]
        assert (consoles.may_act(old), consoles.may_act(new)) == (False, True)


async def test_without_the_database_calls_fail_with_advice_and_sessions_outlast_it(tmp_path):
    async with consoles_in(tmp_path, servers=2) as consoles:
        root, leaver = await consoles.signed_in("root"), await consoles.signed_in("clerk")
        with unreachable():
            for call in ("me", "devices", "approve", "confirmation/inbox"):
                answer = await root.post(f"/staff/{call}")
                assert answer.status_code == 503 and "try again" in answer.text and "db1" not in answer.text
            assert [(await root.get(path)).status_code for path in ("/livez", "/readyz")] == [200, 503]
            await leaver.post("/staff/sign-out")
            assert not leaver.cookies
        assert await statuses(consoles, root.cookies, "devices") == [200, 200]
