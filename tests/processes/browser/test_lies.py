"""Whoever serves the pages changes what passes, and the page says so."""

from collections.abc import Callable
from typing import Any

import msgpack
import pytest
from playwright.sync_api import WebSocketRoute

from p2pledger.demo.participants import A, B, now_ms
from p2pledger.demo.portal import DOCTOR
from p2pledger.health import state_keys
from p2pledger.health.wire.bulk_read_api import GetAffairs, ValuesReply
from p2pledger.primitives.codec import encode
from p2pledger.wallet.keyring import Wallet
from tests.processes.browser.conftest import Visit
from tests.processes.browser.visitor import Visitor
from tests.processes.browser.world import World

pytestmark = pytest.mark.pages

CHALLENGE, LOG, ACCOUNT, VALUES, HELD_LINES = 1, 36, 37, 83, 179
UNPROVEN = "did not pass the check"
Lie = Callable[[list[Any]], None]


class Postman:
    """Between a page and its server. `lie` changes replies in place: of all nodes, or of the one in `only`."""

    def __init__(self, visitor: Visitor, where: str = "**/ledger/*") -> None:
        self.lie: Lie = honest
        self.only = ""
        visitor.page.route_web_socket(where, self._carry)
        visitor.page.reload()
        visitor.sees("Complete up to")
        visitor.misses("Checking…")

    def _carry(self, page: WebSocketRoute) -> None:
        def changed(frame: bytes) -> None:
            reply = msgpack.unpackb(frame[1:])
            if page.url.endswith(self.only):
                self.lie(reply)
            page.send(frame[:1] + msgpack.packb(reply))

        page.connect_to_server().on_message(changed)


def honest(reply: list[Any]) -> None:
    """Changes nothing."""


def drops_a_line(reply: list[Any]) -> None:
    if reply[0] == LOG:
        reply[4] = [line for line in reply[4] if b"\xa3BTG" not in line]


def changes_a_line(reply: list[Any]) -> None:
    if reply[0] == LOG:
        reply[4] = [line.replace(b"\xa3BTG", b"\xa3COC") for line in reply[4]]


def hides(prefix: bytes) -> Lie:
    def lie(reply: list[Any]) -> None:
        if reply[0] == VALUES:
            reply[3] = [one for one in reply[3] if not one[0].startswith(prefix)]

    return lie


def swaps_a_consent(reply: list[Any]) -> None:
    for one in reply[3] if reply[0] == VALUES else ():
        if one[0].startswith(state_keys.CONSENT):
            one[1] = one[1].replace(b"TREAT", b"TRAIN")


def postdates(reply: list[Any]) -> None:
    if reply[0] == VALUES:
        reply[4][0][-1][5] += 1


def is_of_another_chain(reply: list[Any]) -> None:
    if reply[0] == CHALLENGE:
        reply[1] = bytes(32)


def replays(world: World, person: Any) -> Lie:
    """The true affairs of this person, as they are now."""
    node = world.stage.cluster.address(A)
    true = world.acts(person, lambda ledger: ledger.ask_one(node, GetAffairs(0, person.did), ValuesReply))

    def lie(reply: list[Any]) -> None:
        if reply[0] == ACCOUNT:
            reply[4] = person.did
        elif reply[0] == 30 or (reply[0] == VALUES and reply[3][0][0] == state_keys.RULES):  # refused, or the affairs
            reply[:] = [VALUES, reply[1], *msgpack.unpackb(encode(true))[2:]]

    return lie


def test_every_lie_is_told_and_hides_nothing(world: World, patient: Visitor) -> None:
    """What was proven before stays, with its date; one honest node is enough."""
    old = replays(world, world.stage.patient[A])
    other = world.persona(world.new_patient())
    world.doctor_asks(world.stage.patient[A].did)
    patient.renews_until("You had not allowed it.")
    postman = Postman(patient)
    hiding = map(hides, (state_keys.CONSENT, state_keys.GUARDIANSHIP, state_keys.LOG_HEAD))
    lies = (replays(world, other), old, *hiding, swaps_a_consent, postdates, is_of_another_chain, changes_a_line)
    for lie in (*lies, drops_a_line):
        postman.lie, postman.only = lie, ""
        patient.renews()
        assert patient.page.get_by_text(UNPROVEN).count() == 1, lie
        patient.sees("in an emergency")
        if lie is old:
            patient.can_use(UNPROVEN)
        postman.only = world.stage.cluster.address(A).key.hex()
        patient.renews()
        assert patient.page.get_by_text(UNPROVEN).count() == 0, lie


def test_a_forged_name_an_old_proof_and_another_ledger_are_not_believed(world: World, visit: Visit) -> None:
    """A proof that the device has no newer one for is old by its clock."""
    patient = visit(world.address)  # A new device, because one that has verified a name remembers it.
    page = patient.page
    page.route("**/names/*", lambda route: route.fulfill(json={**route.fetch().json(), "name": "Dr Nobody"}))
    patient.restores(Wallet.load(world.stage.folder / "wallets" / "patient").phrase)
    patient.sees(f"Somebody at {B}")
    patient.misses("Dr Nobody")
    page.unroute("**/names/*")
    patient.renews()
    patient.sees(DOCTOR)
    page.evaluate("ms => { Date.now = () => ms }", now_ms() + 3_600_000)
    patient.renews()
    patient.sees("Anything newer is missing.")
    page.route("**/ledger.json", lambda route: route.fulfill(json={**route.fetch().json(), "chain": "00" * 32}))
    page.reload()
    patient.sees(UNPROVEN)


def loses(number: int) -> Lie:
    """The node lacks one line of the log: it refuses the whole log, and leaves the line out of what it holds."""

    def lie(reply: list[Any]) -> None:
        if reply[0] == LOG:
            reply[:] = [30, reply[1], 10, "this node lacks a line"]
        elif reply[0] == HELD_LINES:
            reply[2] = [one for one in reply[2] if one[0] != number or len(msgpack.unpackb(one[1])) < 10]

    return lie


def test_a_lost_line_leaves_a_marked_gap_but_one_node_cannot_make_one(world: World, patient: Visitor) -> None:
    world.doctor_asks(world.stage.patient[A].did)
    patient.renews_until("You had not allowed it.")
    postman = Postman(patient)
    postman.lie = loses(2)
    patient.renews_until("Missing entries")
    patient.sees("Incomplete, checked up to")
    patient.sees("cannot check this entry")
    patient.misses("nothing is missing")
    postman.only = world.stage.cluster.address(A).key.hex()
    patient.renews_until("nothing is missing")
    patient.misses("Missing entries")
