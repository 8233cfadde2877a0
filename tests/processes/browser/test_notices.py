"""Notices by e-mail: the commands that an operator types, real nodes, and a real mail server with STARTTLS."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from queue import Queue
from threading import Thread
from typing import Any

import httpx2
import pytest

from p2pledger.demo.participants import A, B, enter, now_ms
from p2pledger.portal.notices.addresses import NOTICES_FILE
from p2pledger.portal.notices.codes import CODES_PER_DAY, GUESSES_MAX
from p2pledger.portal.notices.preferences import NoticeRequest, SignedNoticeRequest
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import Domain, signed_bytes
from p2pledger.primitives.errors import Code
from p2pledger.wallet import guardians
from p2pledger.wallet.consents import decision_of, request_access
from p2pledger.wallet.keyring import PersonKeys, Wallet
from tests.processes.browser.conftest import Visit
from tests.processes.browser.world import World, run
from tests.unit.portal.mailbox import LOGIN, PATIENCE_S, UNKNOWN, Mailbox, running_mailbox

pytestmark = pytest.mark.pages

READER, OTHER, PAGES = "pat@example.org", "sam@example.org", "https://pages.example.org/"
OFF = {"address": None, "unconfirmed": None, "problem": None}


class Serving:
    """A command of hospital A that has said where it listens. It ends as by a power failure."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.said: list[str] = []
        self._lines: Queue[str] = Queue()
        self.reader = Thread(target=self._read, args=(process,))
        self.reader.start()

    def _read(self, process: subprocess.Popen[str]) -> None:
        for line in process.stdout:
            print(line, end="")
            self.said.append(line)
            self._lines.put(line)

    def says(self, words: str) -> str:
        while words not in (line := self._lines.get(timeout=PATIENCE_S)):
            pass
        return line


@contextmanager
def serving(world: World, *words: str) -> Iterator[tuple[Serving, str]]:
    home = f"--home={world.stage.cluster.homes[A]}"
    command = [sys.executable, "-m", "p2pledger", "pages", *words, home, "--listen=127.0.0.1:0"]
    environment = {**os.environ, "P2PLEDGER_SMTP_USER": LOGIN[0], "P2PLEDGER_SMTP_PASSWORD": LOGIN[1]}
    both = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen(command, env=environment, text=True, **both) as process:
        served = Serving(process)
        try:
            yield served, served.says(": http").split()[-1]
        finally:
            process.kill()
            served.reader.join()
    assert "@" not in "".join(served.said), "no address is in a log"


class Office:
    """The sender of hospital A, and patients who reach it without a browser."""

    def __init__(self, world: World, mailbox: Mailbox, running: ExitStack) -> None:
        self.world, self.mailbox, self.stop = world, mailbox, running.close
        self._running = running

    def start(self, bundle_s: int = 1) -> None:
        mail = [f"--smtp={self.mailbox.address}", f"--smtp-ca={self.mailbox.certificate}"]
        letters = ["--sender=notices@example.org", f"--pages={PAGES}", f"--bundle-seconds={bundle_s}"]
        self.sender, self.address = self._running.enter_context(
            serving(self.world, "notices", "serve", *mail, *letters)
        )

    def signed(self, person: PersonKeys, action: str, text: str = "", pid: bytes | None = None) -> bytes:
        challenge = bytes.fromhex(httpx2.get(f"{self.address}/notices", trust_env=False).json()["challenge"])
        house = self.world.stage.organisations[A].organisation
        wish = NoticeRequest(house, challenge, pid or person.did, action, text, "it")
        said = signed_bytes(Domain.NOTICE_WISH, self.world.stage.cluster.founding.chain, encode(wish))
        return encode(SignedNoticeRequest(wish, person.signing.sign(said)))

    def post(self, body: bytes) -> httpx2.Response:
        return httpx2.post(f"{self.address}/notices", content=body, trust_env=False, timeout=PATIENCE_S)

    def wishes(self, person: PersonKeys, action: str, text: str = "") -> Any:
        return self.post(self.signed(person, action, text)).json()

    def new_reader(self, address: str) -> PersonKeys:
        person = self.world.persona(self.world.new_patient())
        self.wishes(person, "begin", address)
        assert self.wishes(person, "confirm", self.mailbox.code()) == {**OFF, "address": address}
        return person

    def writes_next_to(self, address: str) -> None:
        letter = self.mailbox.next()
        assert (letter["To"], letter["Content-Language"]) == (address, "it")
        assert PAGES in letter.get_content()
        self.sender.says("notice_sent")


@pytest.fixture
def office(world: World, tmp_path: Path) -> Iterator[Office]:
    with running_mailbox("starttls", tmp_path) as mailbox, ExitStack() as running:
        yield Office(world, mailbox, running)
    (world.stage.cluster.homes[A] / NOTICES_FILE).unlink()


def test_a_patient_switches_notices_on_gets_one_and_switches_them_off(
    world: World, office: Office, visit: Visit
) -> None:
    """The letter says neither who nor what."""
    office.start()
    wallet = world.new_patient()
    with serving(world, "serve", f"--notices={office.address}") as (_, address):
        patient = visit(address)
        patient.restores(wallet.phrase)
        patient.go("This device")
        patient.can_use("can write to you")
        patient.type("Your e-mail address", UNKNOWN)
        patient.press("Send me a code")
        patient.can_use("We cannot write to this address")
        patient.type("Your e-mail address", READER)
        patient.page.keyboard.press("Enter")
        patient.can_use(f"We have sent a code to {READER}")
        patient.page.keyboard.press("Tab")
        patient.page.keyboard.type("1\n")
        patient.can_use("This code is wrong")
        patient.page.reload()
        patient.type("Code from the e-mail", office.mailbox.code())
        patient.press("Switch notices on")
        patient.can_use(f"Notices go to {READER}")

        world.doctor_asks(world.persona(wallet).did)
        letter = office.mailbox.next()
        assert letter["To"] == READER
        assert letter.get_content().startswith("Somebody has asked for your records.")
        assert B not in letter.as_string() and world.persona(wallet).did.hex() not in letter.as_string()

        patient.press("Switch off and delete my address")
        patient.sees("can write to you")
        assert office.wishes(world.persona(wallet), "show") == OFF
        office.stop()
        patient.page.reload()
        patient.can_use("Notices by e-mail")


def test_no_notice_is_lost_while_the_sender_the_mail_server_or_the_node_is_away(world: World, office: Office) -> None:
    """A burst meanwhile makes one, and what was told is not told again: the next letter is another patient's."""
    office.start()
    pat, sam = office.new_reader(READER), office.new_reader(OTHER)
    office.mailbox.stop()
    world.doctor_asks(pat.did)
    office.sender.says("notice_delayed")
    office.mailbox.start()
    office.writes_next_to(READER)

    office.stop()
    for _ in range(3):
        world.doctor_asks(sam.did)
    office.start()
    office.writes_next_to(OTHER)

    with world.without_node(A):
        assert office.post(office.signed(pat, "show")).status_code == 503
    world.doctor_asks(pat.did)
    office.writes_next_to(READER)
    assert office.mailbox.letters.empty()


def test_a_burst_waits_and_own_reading_is_no_news(world: World, office: Office) -> None:
    """Letters keep the order of accesses, so a later patient's letter shows that there is none before it."""
    office.start(bundle_s=3600)
    pat, sam, gone = (office.new_reader(address) for address in (READER, OTHER, "gone@example.org"))
    own = request_access(
        sam,
        world.stage.cluster.founding.chain,
        pid=sam.did,
        compartments=[bytes(16)],
        purpose="PATRQT",
        not_after_ms=2**50,
    )
    assert decision_of(world.acts(sam, lambda ledger: ledger.submit(own)).executed).basis == "owner"
    assert world.types("pages", "notices", "end", gone.did.hex()) == {"deleted": True}
    for person in (gone, pat):
        world.doctor_asks(person.did)
    office.writes_next_to(READER)
    for person in (pat, pat, sam):
        world.doctor_asks(person.did)
    office.writes_next_to(OTHER)
    office.stop()
    office.start(bundle_s=1)
    office.writes_next_to(READER)


def test_only_the_patients_own_key_counts_and_only_once(world: World, office: Office) -> None:
    """A patient of another hospital is a stranger here."""
    office.start()
    pat, wallet = office.new_reader(READER), world.new_patient()
    elsewhere = wallet.at(world.stage.organisations[B].organisation)
    run(enter, world.stage, elsewhere, "patient", B)
    strangers = [
        office.signed(world.persona(wallet), "end", pid=pat.did),
        office.signed(pat, "end", pid=bytes(16)),
        office.signed(pat, "begin", READER).replace(READER.encode(), OTHER.encode()),
        office.signed(elsewhere, "begin", OTHER),
    ]
    assert [office.post(body).json() for body in strangers] == [{"code": Code.E_NOT_OWNER}] * len(strangers)
    shown = office.signed(pat, "show")
    assert office.post(shown).json() == {**OFF, "address": READER}
    assert office.post(shown).json() == {"code": Code.E_NONCE}
    assert [office.post(body).status_code for body in (b"", b"{}", bytes(5_000))] == [400, 400, 413]
    office.stop()
    office.start()
    assert office.post(shown).json() == {"code": Code.E_NONCE}
    assert office.wishes(pat, "show") == {**OFF, "address": READER}


def test_codes_are_few_and_cannot_be_guessed(world: World, office: Office) -> None:
    """A mail server that is away uses none of them up."""
    office.start()
    pat, sam = (world.persona(world.new_patient()) for _ in range(2))
    assert office.wishes(pat, "begin", f"{READER}\r\nBcc: {OTHER}")["problem"] == "address"
    office.mailbox.stop()
    assert office.post(office.signed(pat, "begin", READER)).status_code == 503
    office.mailbox.start()
    for _ in range(CODES_PER_DAY):
        assert office.wishes(pat, "begin", READER) == {**OFF, "unconfirmed": READER}
        code = office.mailbox.code()
    assert office.wishes(pat, "begin", OTHER)["problem"] == "often"
    assert office.wishes(sam, "begin", READER.upper())["problem"] == "often"
    for _ in range(GUESSES_MAX):
        assert office.wishes(pat, "confirm", "wrong")["problem"] == "code"
    assert office.wishes(pat, "confirm", code) == {**OFF, "problem": "code"}
    assert office.mailbox.letters.empty()


def test_a_frozen_key_does_not_silence_the_notices(world: World, office: Office) -> None:
    """F-25."""
    office.start()
    pat, chain = office.new_reader(READER), world.stage.cluster.founding.chain
    friends = [Wallet(bytes([number]) * 32) for number in (1, 2)]
    accepted = [guardians.accept(guardians.invite([pat], chain), friend) for friend in friends]
    naming = guardians.name_guardians(pat, accepted, 2, 60_000, None)
    world.acts(pat, lambda ledger: ledger.submit(naming.operation))
    cards, until_ms = guardians.cards_of([naming], chain)[0], now_ms() + 3_600_000
    approvals = [guardians.approve_freeze(card, friend, until_ms) for card, friend in zip(cards, friends, strict=True)]
    world.acts(world.stage.doctor, lambda ledger: ledger.submit(guardians.freezing(pat.did, approvals)))
    assert office.wishes(pat, "end") == {"code": Code.E_FROZEN}
    world.doctor_asks(pat.did)
    office.writes_next_to(READER)
