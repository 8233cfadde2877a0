"""Sign-in, roles and devices of the server for staff, over a chain in memory."""

import secrets
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from itertools import cycle
from pathlib import Path
from typing import Any

import httpx2
import pytest
import trio
from msgspec.structs import replace
from starlette.applications import Starlette

from p2pledger.client.drafts import Draft
from p2pledger.custodian.emergency.store import EmergencyStore
from p2pledger.custodian.service.database import Tables
from p2pledger.demo.gateway import free_port, served
from p2pledger.demo.sign_in import PasswordlessProvider
from p2pledger.health.identity import credentials, directory
from p2pledger.health.identity.directory import IdentitySuspend
from p2pledger.home.store_settings import Location, Server
from p2pledger.portal.registration_requests import BrowserTransaction
from p2pledger.portal.staff.browser_signing import BrowserSigner, signed_request
from p2pledger.portal.staff.organisation import Employer
from p2pledger.portal.staff.own_notes import OwnNotes
from p2pledger.portal.staff.record_requests import RecordRequestForm, RecordRequests
from p2pledger.portal.staff.routes import BODY_BYTES_MAX, ChartNetwork, StaffRoutes, staff_routes
from p2pledger.portal.staff.session_store import SESSIONS_PER_PERSON_MAX, SignIns
from p2pledger.portal.staff.sign_in import RETURN_PATH, CodeFlow, RelyingParty, SignedIn
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code, ConfigError, InvalidInput, Rejected
from p2pledger.records.objects.objects import MemoryStore
from p2pledger.records.vault import Vault
from p2pledger.records.wire.custodian_wire import PageReply, WindowContent
from p2pledger.records.wire.summary_wire import ALERT, ListPage, RecordWindow
from p2pledger.service.database.keys import StoreKeys
from p2pledger.service.database.store import Store
from p2pledger.service.http.client import client
from p2pledger.service.role_limits import RoleLimitsSection, RoleLimitTable, store_role_limits
from p2pledger.wallet.consents import request_access
from p2pledger.wallet.keyring import PersonKeys, Wallet
from tests.unit.gateway.place import Place, place_in

pytestmark = pytest.mark.slow

BASE = "https://staff.example.org"
PEOPLE = {name: name.title() for name in ("dr-weber", "audit", "clerk", "root", "cook", "gateway")}


@dataclass
class Consoles:
    place: Place
    provider: PasswordlessProvider
    servers: list[StaffRoutes]

    @property
    def routes(self) -> StaffRoutes:
        return self.servers[0]

    def browser(self, *servers: StaffRoutes) -> httpx2.AsyncClient:
        """Return a browser whose requests go to these servers, or to all, in turn."""
        apps = cycle([Starlette(routes=one.all()) for one in servers or self.servers])

        async def balancer(*request: Any) -> None:
            await next(apps)(*request)

        transport = httpx2.ASGITransport(balancer)
        return httpx2.AsyncClient(transport=transport, base_url=BASE, headers={"origin": BASE})

    async def way_back(self, browser: httpx2.AsyncClient, subject: str) -> str:
        there = (await browser.get("/staff/sign-in", params={"as": subject})).headers["location"]
        return (await self.place.http.get(there)).headers["location"]

    async def signed_in(self, subject: str, lands: str = "/?staff") -> httpx2.AsyncClient:
        browser = self.browser()
        assert (await browser.get(await self.way_back(browser, subject))).headers["location"] == lands
        return browser

    def slip(self, device: PersonKeys, *operations: Any, kind: Any = "practitioner") -> BrowserTransaction:
        chain, employer = self.place.chain, self.place.organisation.account.public
        sent = operations or [device.registration(kind, bytes(32))]
        draft = Draft.new(chain.chain, device.account, 1, chain.now_ms + 600_000, sent, [employer]).signed(
            device.signing
        )
        return BrowserTransaction(draft.signatures[device.account], draft.body_bytes, draft.operations_bytes)

    def new_key(self) -> PersonKeys:
        return Wallet(secrets.token_bytes(32)).at(self.place.organisation.organisation)

    async def offer(self, browser: httpx2.AsyncClient, device: PersonKeys, kind: str = "practitioner") -> int:
        text = encode(self.slip(device, kind=kind)).hex()
        return (await browser.post("/staff/device", json={"text": text})).status_code

    async def decide(self, call: str, subject: str, device: PersonKeys, by: str = "root") -> int:
        about = {"subject": subject, "account": device.account.hex()}
        return (await (await self.signed_in(by)).post(f"/staff/{call}", json=about)).status_code

    async def approved(self, subject: str, kind: str = "practitioner") -> tuple[httpx2.AsyncClient, PersonKeys]:
        browser, device = await self.signed_in(subject), self.new_key()
        assert await self.offer(browser, device, kind) == 200
        assert await self.decide("approve", subject, device) == 200
        return browser, device

    def may_act(self, device: PersonKeys) -> bool:
        return directory.may_act(device.account, self.place.chain.state)


@asynccontextmanager
async def consoles_in(
    folder: Path, servers: int = 1, database: Server | None = None, **genesis: Any
) -> AsyncIterator[Consoles]:
    """With a `database`, each server has a machine of its own, and shares nothing with the place's vault service."""
    async with place_in(folder, **genesis) as place, trio.open_nursery() as nursery, client(20) as http:
        port, wallet = await free_port(), place.organisation
        provider = PasswordlessProvider(f"http://127.0.0.1:{port}", "consoles", BASE + RETURN_PATH, PEOPLE)
        party = RelyingParty(BASE, await served(nursery, provider.app(), port), "consoles")
        ledger, vault = place.running.ledger.as_account(wallet.account), Vault(MemoryStore(), wallet.custodian.box)

        def server(machine: Path) -> StaffRoutes:
            machine.mkdir()
            shared = Location(machine / "office.db", database, detects_restores=True)
            tables = place.tables if database is None else Tables(shared, wallet.custodian)
            employer = Employer(lambda: ledger, lambda: wallet, tables, place.folder / "staff.csv")
            owner = place.chain.chain, wallet.organisation, wallet.custodian.box
            notes = OwnNotes(EmergencyStore(machine / "emergency", *owner, tables=tables, has_sequences=lambda: True))
            flow, network = CodeFlow(party, http), ChartNetwork(notes=notes)
            return staff_routes(employer, flow, {"root", "clerk"}, {}, vault, lambda: {"spare": 1}, network=network)

        yield Consoles(place, provider, [server(folder / f"machine-{number}") for number in range(servers)])
        nursery.cancel_scope.cancel()


async def test_only_a_token_for_this_very_sign_in_lets_somebody_in(tmp_path: Path) -> None:
    async with consoles_in(tmp_path) as consoles:
        me = await (await consoles.signed_in("dr-weber")).post("/staff/me")
        assert (me.json()["name"], me.json()["role"], me.json()["isOperator"]) == ("Dr-Weber", "physician", False)
        wrong = {"aud": "other", "azp": "other", "nonce": "old", "iss": BASE, "exp": 1, "fhirUser": "Patient/7"}
        for claim, value in wrong.items():
            consoles.provider.claims = {claim: value}
            browser = await consoles.signed_in("dr-weber", "/?staff&refused=token")
            assert (await browser.post("/staff/me")).status_code == 401
        consoles.provider.claims = {}
        await consoles.signed_in("gateway", "/?staff&refused=token")
        await consoles.signed_in("cook", "/?staff&refused=role")


async def test_a_way_back_serves_only_the_browser_that_left_and_only_once(tmp_path: Path) -> None:
    async with consoles_in(tmp_path) as consoles:
        own, other = consoles.browser(), consoles.browser()
        back = await consoles.way_back(own, "dr-weber")
        await consoles.way_back(other, "audit")
        for browser, address in ((other, back), (consoles.browser(), back), (own, back + "0")):
            assert (await browser.get(address)).headers["location"] == "/?staff&refused=token"
        cookie = (await own.get(back)).headers.get_list("set-cookie")[-1]
        assert cookie.startswith("__Host-") and {"HttpOnly", "SameSite=strict", "Secure"} <= set(cookie.split("; "))
        assert (await own.get(back)).headers["location"] == "/?staff&refused=token"


async def test_each_call_wants_its_role_and_a_page_of_this_server(tmp_path: Path) -> None:
    async with consoles_in(tmp_path) as consoles:
        root, doctor = await consoles.signed_in("root"), await consoles.signed_in("dr-weber")
        assert (await root.post("/staff/doctor")).json() == {"spare": 1}
        for origin in ("https://example.org", "null", ""):
            assert (await root.post("/staff/doctor", headers={"origin": origin})).status_code == 403
        body = {"account": "0" * 64, "pid": "0" * 32, "access": "0" * 32, "patient": "7", "form": "csv", "subject": "x"}
        for call in ("doctor", "devices", "approve", "end", "names", "reason", "accounting"):
            assert (await doctor.post(f"/staff/{call}", json=body)).status_code == 403
        for content in (b"{", b'{"text": "\xff"}', b" " * (BODY_BYTES_MAX + 1), b'{"text": "00"}'):
            assert (await doctor.post("/staff/device", content=content)).status_code == 400
        await root.post("/staff/sign-out")
        assert (await root.post("/staff/doctor")).status_code == 401


async def test_a_device_acts_from_its_approval_to_its_end(tmp_path: Path) -> None:
    async with consoles_in(tmp_path) as consoles:
        doctor, device = await consoles.signed_in("dr-weber"), consoles.new_key()
        assert await consoles.offer(doctor, device, "auditor") == 400
        assert await consoles.offer(doctor, device) == 200
        assert not consoles.may_act(device)
        assert await consoles.decide("approve", "dr-weber", device) == 200
        assert consoles.may_act(device)
        assert [one.role for one in credentials.credentials_of(device.did, consoles.place.chain.state)] == ["physician"]
        assert await consoles.offer(await consoles.signed_in("clerk"), device) == 400, "it is another's"
        assert await consoles.decide("end", "dr-weber", device) == 200
        assert not consoles.may_act(device)
        assert (await doctor.post("/staff/me")).status_code == 401
        assert await consoles.decide("approve", "dr-weber", device) == 400


async def test_no_operator_approves_their_own_device(tmp_path: Path) -> None:
    async with consoles_in(tmp_path) as consoles:
        device = consoles.new_key()
        assert await consoles.offer(await consoles.signed_in("clerk"), device) == 200
        assert await consoles.decide("approve", "clerk", device, by="clerk") == 403


async def test_devices_follow_the_staff_list(tmp_path: Path) -> None:
    """Leaving and another role end them; a failed export does not."""
    async with consoles_in(tmp_path) as consoles:
        devices = [(await consoles.approved(subject))[1] for subject in ("dr-weber", "clerk")]
        devices.append((await consoles.approved("audit", "auditor"))[1])
        (consoles.place.folder / "staff.csv").write_text("subject,role,until\n")
        await consoles.routes.devices.check()
        assert all(map(consoles.may_act, devices))
        consoles.place.staff("dr-weber,physician,", "audit,nurse,")
        await consoles.routes.devices.check()
        assert [consoles.may_act(one) for one in devices] == [True, False, False]


@dataclass
class FakeBrowser:
    form: RecordRequestForm

    async def receive(self, kind: object) -> RecordRequestForm:
        return self.form


async def test_broken_glass_wants_the_group_a_reason_and_a_fresh_second_factor(tmp_path: Path) -> None:
    async with consoles_in(tmp_path) as consoles:
        _, device = await consoles.approved("dr-weber")

        async def refused(
            why: str, reason: str | None, factor_s: float | None, account: bytes = device.account
        ) -> None:
            person = SignedIn("dr-weber", "Weber", time.time() + 60, factor_s)
            with pytest.raises(InvalidInput, match=why):
                await consoles.routes.requests.serve(
                    person, FakeBrowser(RecordRequestForm(account, "7", (), "BTG", reason))
                )

        await refused("staff list does not let you", "a fall", time.time())
        (consoles.place.folder / "staff.csv").write_text("subject,role,until,emergency\ndr-weber,physician,,ward\n")
        await refused("written reason", " ", time.time())
        await refused("second factor", "a fall", None)
        await refused("second factor", "a fall", time.time() - 301)
        await refused("not approved", "a fall", time.time(), consoles.new_key().account)
        await refused("no patient", "a fall", time.time())


async def test_a_roles_purposes_and_a_suspension_hold_in_the_console(tmp_path: Path) -> None:
    async with consoles_in(tmp_path) as consoles:
        (_, device), requests = await consoles.approved("dr-weber"), consoles.routes.requests
        person = SignedIn("dr-weber", "Weber", time.time() + 60, None)
        store_role_limits(
            requests.employer.tables, RoleLimitTable(roles={"physician": RoleLimitsSection(purposes=("TREAT",))})
        )
        await requests.require_entitled(person, device.account, "TREAT", None)
        with pytest.raises(Rejected, match="for this purpose"):
            await requests.require_entitled(person, device.account, "HRESCH", None)
        await requests.employer.ledger().submit(IdentitySuspend(device.did))
        with pytest.raises(Rejected, match="suspended"):
            await requests.require_entitled(person, device.account, "TREAT", None)


async def test_a_vault_of_release_0_3_0_is_asked_for_a_plain_page(tmp_path: Path, monkeypatch: Any) -> None:
    """It refuses the newer request. The browser gets no origins, by which it knows that alerts were not looked for."""
    content, sessions, sent = WindowContent((), False, "limited"), [], []

    class OldVault:
        async def ask(self, request: Any, kind: Any, reader: Any) -> PageReply:
            sessions[-1].append(type(request).__name__)
            if type(request) is not ListPage:
                raise Rejected(Code.E_FORMAT, "unknown request")
            return PageReply((), (content,))

    @asynccontextmanager
    async def connect(*_: Any) -> AsyncIterator[OldVault]:
        sessions.append([])
        yield OldVault()

    async def note(_: Any, *message: Any) -> None:
        sent.append(message)

    monkeypatch.setattr(RecordRequests, "connect_to_vault", connect)
    monkeypatch.setattr(BrowserSigner, "hello", note)
    monkeypatch.setattr(FakeBrowser, "send", note, raising=False)
    async with consoles_in(tmp_path) as consoles:
        (_, device), pid = await consoles.approved("dr-weber"), consoles.place.enrol("ann").did
        form = RecordRequestForm(device.account, pid.hex(), (RecordWindow((ALERT,), (), 0, 9),), "TREAT", None, only=())
        await consoles.routes.requests.serve(SignedIn("dr-weber", "Weber", time.time() + 60, None), FakeBrowser(form))
    assert [one[0] for one in sessions] == ["ListSummaryPage", "ListPage"]
    assert sent[-1] == ("listed", (content,), None)


async def test_the_organisation_cosigns_only_the_request_that_it_drafted(tmp_path: Path) -> None:
    async with consoles_in(tmp_path) as consoles:
        device, chain = consoles.new_key(), consoles.place.chain.chain
        drafted = request_access(device, chain, pid=bytes(16), compartments=[bytes(16)], purpose="BTG", not_after_ms=1)
        own = replace(drafted, reader_eph_x25519=device.box.public)
        assert signed_request(consoles.slip(device, own), drafted, device.account).operations == (own,)
        registration = device.registration("auditor", bytes(32))
        for operations in ([replace(own, pid=b"\1" * 16)], [registration], [own, registration]):
            with pytest.raises(InvalidInput):
                signed_request(consoles.slip(device, *operations), drafted, device.account)


def test_sign_ins_end_by_time_and_by_number(each_database: str, tmp_path: Path) -> None:
    now_s = 0.0
    sign_ins = SignIns(
        Store(Location(tmp_path / "sessions.db"), StoreKeys.derive(bytes(32), "test"), lambda: now_s), "realm"
    )
    cookies = [sign_ins.begin(SignedIn("a", "A", 10.0, None), str(at)) for at in range(SESSIONS_PER_PERSON_MAX + 1)]
    assert [sign_ins.find(one) is not None for one in cookies] == [False, *[True] * SESSIONS_PER_PERSON_MAX]
    assert SignIns(sign_ins.store, "another provider").find(cookies[-1]) is None
    now_s = 10.0
    assert sign_ins.find(cookies[-1]) is None


@pytest.mark.parametrize(
    ("base", "issuer"), [("http://example.org", BASE), (BASE, "http://example.org"), (f"{BASE}/a", BASE)]
)
def test_addresses_that_others_could_read_or_share_are_refused(base: str, issuer: str) -> None:
    with pytest.raises(ConfigError):
        RelyingParty(base, issuer, "consoles")
