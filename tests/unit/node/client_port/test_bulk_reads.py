"""What a node proves to a patient's browser and to an auditor's, from a real engine on LMDB."""

from collections.abc import Iterator
from itertools import count
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.client.drafts import Draft
from p2pledger.consensus.anchor import check_anchor
from p2pledger.health import state_keys, watched_keys
from p2pledger.health.identity.credentials import Group
from p2pledger.health.identity.directory import IdentitySuspend
from p2pledger.health.records.erasure import EraseRequest
from p2pledger.health.wire.bulk_read_api import AffairsQuery, GetAffairs, GetDuties, GetValues, ValuesReply
from p2pledger.home.home import Home
from p2pledger.network.clients import Session
from p2pledger.node.client_port.bulk_reads import REST
from p2pledger.node.genesis.ceremony import create_consortium
from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.wallet.consents import grant_consent, issue_credential, request_access
from tests.support.node.lone import HOSPITAL, START_MS, Lone, lone_node
from tests.unit.node.client_port.test_server import persona, registration
from tests.unit.node.counter import server_of

pytestmark = pytest.mark.slow

DOCTOR, PATIENT, AUDITOR, NEIGHBOUR, STRANGER = range(1, 6)
ERASURE = b"e" * 16
HEARTBEAT_MS = 60_000


class Ward:
    """A patient with a consent, a request for erasure, and broken glass."""

    def __init__(self, node: Lone) -> None:
        self.node, self.house, self._nonces = node, node.home.office().account, count(2)
        self.server = server_of(node.engine, node.ledger)
        doctor, patient, auditor, neighbour = (persona(node.home, one) for one in range(1, STRANGER))
        node.register(DOCTOR)
        node.register(AUDITOR)
        for one in (patient, neighbour):
            node.submit(registration(node, one))
        self.sends(self.house, issue_credential(doctor.did, "physician", 0, 2**50, groups=[Group(bytes(16), True)]))
        self.sends(self.house, issue_credential(auditor.did, "auditor", 0, START_MS + HEARTBEAT_MS))
        grant, _ = grant_consent(patient, doctor.did, (), ("TREAT",), 0, 2**50)
        self.sends(patient.signing, grant)
        self.sends(patient.signing, EraseRequest(ERASURE, patient.did, "patient", bytes(32), 1))
        asked = {"pid": patient.did, "compartments": [bytes(16)], "purpose": "BTG", "not_after_ms": 2**50}
        request = request_access(doctor, node.home.founding.chain, **asked, reason=b"a fall")
        self.sends(doctor.signing, request, self.house)
        self.pid, self.glass = patient.did, state_keys.broken_glass(request.access_id)
        self.consent = state_keys.consent(patient.did, grant.consent_id)

    def sends(self, author: SigningKey, operation: Record, *others: SigningKey) -> None:
        chain, until_ms = self.node.home.founding.chain, self.node.now.wall_ms + 60_000
        draft = Draft.new(chain, author.public, next(self._nonces), until_ms, [operation], [k.public for k in others])
        for key in (author, *others):
            draft = draft.signed(key)
        self.node.submit(draft.transaction())

    async def asks(self, person: int, question: AffairsQuery) -> ValuesReply:
        return await self.server.handle(Session(persona(self.node.home, person).account, "", "127.0.0.1"), question)

    async def refuses(self, person: int, question: AffairsQuery) -> None:
        with pytest.raises(Rejected) as refusal:
            await self.asks(person, question)
        assert refusal.value.code is Code.E_ROLE


@pytest.fixture
def ward(tmp_path: Path, autojump_clock: MockClock) -> Iterator[Ward]:
    (created,) = create_consortium(tmp_path / "one", [(HOSPITAL, "hospital")], name="Alone", created_ms=START_MS)
    with lone_node(Home.load(created.home, {})) as node:
        node.perform(node.engine.start())
        yield Ward(node)


def present(reply: ValuesReply) -> list[bytes]:
    return [one.key for one in reply.values if one.value is not None]


async def test_a_patient_gets_its_own_affairs_and_nobody_else_does(ward: Ward) -> None:
    """F-29: neither staff nor another patient, and not behind a key that anybody may read."""
    own = await ward.asks(PATIENT, GetAffairs(1, ward.pid))
    assert {ward.consent, state_keys.consent_count(ward.pid), state_keys.erasure(ERASURE)} <= set(
        present(own)
    ) and not own.is_cut
    assert present(await ward.asks(PATIENT, GetValues(1, (ward.glass,)))) == [ward.glass]
    public = state_keys.organisation(ward.node.home.card.organisation)
    for other in (DOCTOR, AUDITOR, NEIGHBOUR, STRANGER):
        assert present(await ward.asks(other, GetValues(1, (public,)))) == [public]
        await ward.refuses(other, GetAffairs(1, ward.pid))
        for key in (ward.glass, state_keys.broken_glass(bytes(16)), ward.consent):
            await ward.refuses(other, GetValues(1, (public, key)))


async def test_on_a_quiet_chain_the_proof_reaches_the_newest_block(ward: Ward) -> None:
    """The checkpoint is minutes old, and only empty blocks follow it."""
    before = await ward.asks(PATIENT, GetAffairs(1, ward.pid))
    for _ in range(5):
        ward.node.wait_ms(HEARTBEAT_MS)
    after = await ward.asks(PATIENT, GetAffairs(1, ward.pid))
    assert check_anchor(after.anchor, EpochConfigs(ward.node.home.founding)).height == after.height == before.height
    assert all(header.is_empty for header in after.anchor.headers)
    assert after.anchor.headers[-1].time_ms == ward.node.now.wall_ms


async def test_an_auditor_gets_the_duties_of_its_organisation_until_its_credential_ends(ward: Ward) -> None:
    """F-15, F-26: the first due first."""
    assert present(await ward.asks(AUDITOR, GetDuties(1)))[-2:] == [ward.glass, state_keys.erasure(ERASURE)]
    assert list(watched_keys.of_organisation(bytes(16), ward.node.engine.executor.state)) == []
    for other in (DOCTOR, PATIENT, STRANGER):
        await ward.refuses(other, GetDuties(1))
    ward.node.wait_ms(HEARTBEAT_MS)
    await ward.refuses(AUDITOR, GetDuties(1))


async def test_a_suspended_auditor_gets_nothing(ward: Ward) -> None:
    """That is how an employer ends a lost device."""
    ward.sends(ward.house, IdentitySuspend(persona(ward.node.home, AUDITOR).did))
    await ward.refuses(AUDITOR, GetDuties(1))


async def test_proofs_leave_the_thread_time_to_vote(ward: Ward, autojump_clock: MockClock) -> None:
    """Each answer takes a second here. Strangers wait for strangers only."""
    checkpoint = ward.server.affairs.checkpoint
    ward.server.affairs.checkpoint = lambda: autojump_clock.jump(1) or checkpoint()
    answered = []
    for person in (STRANGER, PATIENT, STRANGER):
        await ward.asks(person, GetValues(1, ()))
        answered.append(trio.current_time())
    assert answered == [1, 2, 2 + REST]


async def test_a_reply_says_when_it_is_cut(ward: Ward, monkeypatch: pytest.MonkeyPatch) -> None:
    """By each of its bounds."""
    for bound in (
        "node.client_port.bulk_reads.VALUES_MAX",
        "node.client_port.bulk_reads.VALUE_BYTES_MAX",
        "health.watched_keys.DUE_MAX",
    ):
        with monkeypatch.context() as patched:
            patched.setattr(f"p2pledger.{bound}", 0)
            reply = await ward.asks(AUDITOR, GetDuties(1))
        assert reply.is_cut and ward.glass not in present(reply)
