"""The catalogue of tests/lint/claims/threats.toml against one consortium of real processes, which goes on after each
row.

Three members run their nodes. The fourth lies, as a validator with its keys can; outsiders and clients come, too. Rows
about disks, clocks and operators need machines of their own: `test_crashes.py`, `test_process.py`,
`tests/processes/system`.
"""

import json
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace

from p2pledger.chain.batch import Batch, seal
from p2pledger.chain.block import Header
from p2pledger.chain.statement import Claim
from p2pledger.chain.transaction import Envelope, sign
from p2pledger.client.connection import connect
from p2pledger.client.ledger import LedgerClient, open_ledger
from p2pledger.consensus.messages import Certificate, Prepare, PrePrepare, ViewChange
from p2pledger.demo.cluster import Cluster
from p2pledger.engine.messages import (
    BatchAnnounce,
    BatchPush,
    Certified,
    HeaderReply,
    RangeReply,
    RangeRequest,
    Relay,
    StateShown,
    Status,
    SyncBlock,
    Transfer,
)
from p2pledger.health.identity.credentials import CredentialIssue
from p2pledger.health.wire.api import Outcomes, SubmitMany
from p2pledger.home.home import Home
from p2pledger.network.frame import Tag, encode_frame
from p2pledger.network.link import encode_hello
from p2pledger.network.pending_connections import receive_first
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import SigningKey, sha256
from p2pledger.primitives.errors import Code, Refused, Rejected
from p2pledger.primitives.ids import BatchId, BlockHash, Epoch, Height, Millis, NodeId, Nonce, Signature, View
from p2pledger.state.tree import PARTS
from tests.processes.node.conftest import BRISK
from tests.processes.node.health import PATIENCE_S, agree, register, until
from tests.processes.node.insider import Insider, ends, is_cut_off
from tests.processes.node.ports import addresses_of, reserved
from tests.support.ledger.network_stage import OTHER_CHAIN, is_closed, member, tls_to

pytestmark = pytest.mark.process

WAITING_MAX = 100
"""Transactions that a node lets wait, so that few are a flood."""
MEMORY_MIB_MAX = 96
"""By which a node may grow in all this."""
FAR = 2**40
CROWD = 150
"""Connections to each of two ports."""


class Besieged:
    """Three nodes that run, and the fourth member."""

    def __init__(self, cluster: Cluster) -> None:
        *self.nodes, own = cluster.names
        self.cluster = cluster
        self.insider = Insider(cluster, Home.load(cluster.homes[own], {}))
        self.wallet = cluster.wallet(self.nodes[0])

    async def start(self) -> None:
        await self.cluster.start(*self.nodes, environ={"P2PLEDGER_MEMPOOL__TRANSACTIONS_MAX": str(WAITING_MAX)})
        await self.cluster.wait_ready()
        self.physician = (await register(self.cluster, self.wallet, "practitioner", self.nodes)).did
        self.began_mib = self.used_mib()

    def used_mib(self) -> dict[str, int]:
        """The memory of each node."""
        found = {}
        for name, pid in self.cluster.pids().items():
            (line,) = [one for one in Path(f"/proc/{pid}/status").read_text().splitlines() if one.startswith("VmRSS")]
            found[name] = int(line.split()[1]) // 1024
        return found

    @asynccontextmanager
    async def client(self) -> AsyncIterator[LedgerClient]:
        """The first member's."""
        addresses = self.cluster.addresses(self.nodes)
        async with open_ledger(self.cluster.founding, addresses, self.wallet.account) as ledger:
            yield ledger

    async def on_executed(self) -> None:
        """Another transaction is final, and the receipt proven."""
        async with self.client() as ledger:
            receipt = await ledger.submit(CredentialIssue(self.physician, "physician", bytes(32), 0, 1))
        assert receipt.code == Code.OK


@pytest.fixture(scope="module")
def besieged(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Besieged]:
    cluster = Cluster.create(tmp_path_factory.mktemp("hostile") / "cluster", 4, params=BRISK)
    with reserved(addresses_of(cluster)), cluster:
        made = Besieged(cluster)
        trio.run(made.start)
        yield made
        print(cluster.log_tail())


class Lies:
    """What the insider sends to a node: (messages, whether they cost it its link)."""

    def __init__(self, insider: Insider, standing: tuple[Header, Certificate, View], bystander: NodeId) -> None:
        """`bystander`: the node of a third member."""
        self.insider, self.own, self.bystander = insider, insider.home.validator, bystander
        self.tip, self.certificate, self.view = standing
        self.next = Height(self.tip.height + 3)
        """Within the window of those who vote, even if a block comes meanwhile."""

    # Encoding

    def t5_deep_nesting(self):
        return [b"\x91" * 100_000], True

    def t6_four_billion_elements(self):
        return [b"\xdd\xff\xff\xff\xff"], True

    def t7_a_million_empty_maps(self):
        return [b"\xdd" + (10**6).to_bytes(4) + b"\x80" * 10**6], True

    def t8_a_second_spelling(self):
        return [b"\x95\x03\x00\xcc\x03\xc3\x05"], True

    def t9_a_float_for_a_height(self):
        return [b"\x95\x03\x00\x03\xc3\xcb" + bytes(8)], True

    def t10_a_byte_too_many(self):
        return [encode(Status(Epoch(0), View(0), True, Height(1))) + b"\0"], True

    # Agreement

    def t12_a_vote_of_another_chain(self):
        return [self.insider.signed(self._vote(self.next), sha256(b"another chain"))], True

    def t17_a_proposal_out_of_turn_from_the_future(self):
        header = replace(self.tip, height=self.next, parent=self.tip.hash, time_ms=Millis(FAR * 1000))
        validators, ahead = self.insider.cluster.founding.validators, (View(self.view + step) for step in (1, 2))
        view = next(view for view in ahead if validators.primary(Epoch(0), view) != self.own)
        return [self.insider.signed(PrePrepare(Epoch(0), view, header, self.own))], True

    def t18_votes_far_ahead(self):
        return [self.insider.signed(self._vote(Height(FAR + number))) for number in range(2_000)], False

    def t19_a_certificate_of_one_voter(self):
        votes = self.certificate.votes[:1] * len(self.certificate.votes)
        return [encode(Certified(replace(self.certificate, height=Height(FAR), votes=votes)))], True

    def t20_a_claim_without_its_lock(self):
        claim = Claim(View(FAR), self.next, BlockHash(bytes(32)))
        return [self.insider.signed(ViewChange(Epoch(0), View(FAR + 1), claim, self.own, self.certificate, None))], True

    def _vote(self, height: Height, block: bytes = bytes(32)) -> Prepare:
        return Prepare(Epoch(0), self.view, height, BlockHash(block), self.own)

    # What others need

    def t21_batches_that_never_come(self):
        return [encode(BatchAnnounce(tuple(BatchId(sha256(bytes([number]))) for number in range(100))))], False

    def t24_a_chain_that_nobody_has(self):
        return [encode(Status(Epoch(0), View(FAR), True, Height(FAR)))], False

    def t25_a_forged_history(self):
        forged = replace(self.tip, height=self.next, parent=self.tip.hash)
        reply = RangeReply((SyncBlock(forged, ()),), (), self.certificate)
        return [encode(HeaderReply(forged)), encode(reply)], False

    def t26_a_state_without_a_root(self):
        return [encode(Transfer(StateShown(self.tip.height, bytes(32 * PARTS))))], False

    def t27_a_flood_of_questions(self):
        return [encode(RangeRequest(Height(1)))] * 5_000, False

    def t42_a_relayed_message_of_somebody_else(self):
        return [encode(Relay(self.bystander, None, 2**50, b"\xc0", Signature(bytes(64))))], True

    def t42_a_batch_of_somebody_else(self):
        return [encode(BatchPush(encode(Batch(self.bystander, 500, (b"?",), Signature(bytes(64))))))], True

    def t44_transactions_of_nobody(self):
        chain, until_ms = self.insider.chain, Millis(self.tip.time_ms + 60_000)
        nobody = SigningKey(sha256(b"nobody"))
        operation = CredentialIssue(bytes(16), "physician", bytes(32), 0, 1)  # type: ignore[arg-type]
        sent = [sign(chain, nobody, Nonce(number), until_ms, [operation]) for number in range(1, 101)]
        return [encode(BatchPush(seal(chain, self.insider.home.keys.node, 2**50, sent)))], False


LIES = [name for name in vars(Lies) if name.startswith("t")]


@pytest.mark.parametrize("lie", LIES)
async def test_an_insiders_lie_stops_nobody(besieged: Besieged, lie: str) -> None:
    """Its link ends where the lie proves a fault, and not where it may be a mistake."""
    place = LIES.index(lie)
    target, other = (besieged.nodes[(place + step) % len(besieged.nodes)] for step in (0, 1))
    insider = besieged.insider
    async with insider.link(target) as stream:  # first: the chain goes on while the node keeps the liar waiting
        lies = Lies(insider, await insider.standing(target), besieged.cluster.address(other).key)
        bodies, costs_the_link = getattr(lies, lie)()
        await (is_cut_off if costs_the_link else insider.says)(stream, *bodies)
    await besieged.on_executed()


async def test_two_votes_for_one_place_come_onto_the_chain(besieged: Besieged) -> None:
    """T16: whoever hears both has a proof, and all members see it."""
    insider, target = besieged.insider, besieged.nodes[0]

    async def is_recorded() -> bool:
        async with insider.link(target) as stream:
            header, _, view = await insider.standing(target)
            votes = [
                Prepare(Epoch(0), view, Height(header.height + 3), BlockHash(bytes([one]) * 32), insider.home.validator)
                for one in (1, 2)
            ]
            await insider.says(stream, *map(insider.signed, votes))
        async with besieged.client() as ledger:
            return [one.organisation for one in (await ledger.status()).equivocations] == [insider.home.card.name]

    await until(is_recorded, "the evidence")
    await besieged.on_executed()


async def test_outsiders_do_not_get_in(besieged: Besieged) -> None:
    """T4, T23, T36: neither a stranger's key, nor a hello for another chain, nor the node's own one sent back."""
    insider, port = besieged.insider, besieged.cluster.member(besieged.nodes[0]).created.p2p.port
    async with tls_to(port, insider.context(member("outsider"))) as stream:
        assert await is_closed(stream)
    async with tls_to(port, insider.context(insider.member)) as stream:
        await stream.send_all(encode_hello(insider.member.hello(OTHER_CHAIN)))
        await ends(stream)
    async with tls_to(port, insider.context(insider.member)) as stream:
        await stream.send_all(encode_frame(await receive_first(stream, Tag.HELLO), Tag.HELLO))
        await ends(stream)
    await besieged.on_executed()


@pytest.mark.parametrize("length", [0, 2**32 - 1])
async def test_a_frame_of_no_sensible_length_ends_the_link(besieged: Besieged, length: int) -> None:
    """T1."""
    async with besieged.insider.link(besieged.nodes[1]) as stream:
        await stream.send_all(length.to_bytes(4))
        await ends(stream)
    await besieged.on_executed()


async def test_a_silent_crowd_keeps_nobody_out(besieged: Besieged) -> None:
    """T2, T3: hundreds of connections that say nothing, or a byte now and then. All of them end; others are served."""
    target = besieged.cluster.member(besieged.nodes[1]).created
    async with AsyncExitStack() as stack:
        crowd = []
        for place in (target.p2p, target.client) * CROWD:
            crowd.append(await stack.enter_async_context(await trio.open_tcp_stream(place.host, place.port)))
        await besieged.on_executed()
        async with trio.open_nursery() as nursery:
            for stream in crowd:
                nursery.start_soon(drip, stream)
    await besieged.on_executed()


async def drip(stream: trio.SocketStream) -> None:
    """The beginning of a TLS record that never ends, until the other side has enough."""
    with trio.fail_after(PATIENCE_S):
        try:
            while True:
                await stream.send_all(b"\x16")
                await trio.sleep(0.5)
        except trio.BrokenResourceError, trio.ClosedResourceError:
            return


async def test_a_client_floods_and_forges_in_vain(besieged: Besieged) -> None:
    """T11, T14, T15: some of its transactions find no room, a second form of a signature is none, and what cannot be
    executed has a receipt that says so.
    """
    other = besieged.cluster.wallet(besieged.nodes[1]).account
    address = besieged.cluster.address(besieged.nodes[0])
    operation = CredentialIssue(besieged.physician, "physician", bytes(32), 0, 1)
    async with besieged.client() as ledger:
        until_ms, chain = ledger.expiry(), besieged.cluster.founding.chain
        flood = tuple(sign(chain, other, Nonce(number), until_ms, [operation]) for number in range(1, 501))
        async with connect(address.host, address.port, address.key, other, chain) as connection:
            reply = await connection.call(SubmitMany(0, flood, 10_000))
            assert isinstance(reply, Outcomes)
            await besieged.on_executed()
        envelope = decode(Envelope, await ledger.sign(operation), 2**16)
        again = replace(envelope, signatures=(malleated(envelope.signatures[0]),))
        with pytest.raises(Rejected) as refused:
            await ledger.send(encode(again))
        assert refused.value.code is Code.E_SIG
        with pytest.raises(Refused, match="E_NOT_FOUND"):
            await ledger.submit(replace(operation, subject=bytes(16)))
    await besieged.on_executed()


def malleated(signature: bytes) -> Signature:
    """S + L is the same number to a careless verifier."""
    order = 2**252 + 27742317777372353535851937790883648493
    return Signature(signature[:32] + (int.from_bytes(signature[32:], "little") + order).to_bytes(32, "little"))


async def test_nobody_has_noticed_more_than_necessary(besieged: Besieged) -> None:
    """T37: in the end every line of a log is one event without control characters, memory has not grown by more than a
    bound, no answer was a defect, and all three have the same blocks, receipts and states.
    """
    cluster = besieged.cluster
    grown = {name: mib - besieged.began_mib[name] for name, mib in besieged.used_mib().items()}
    assert max(grown.values()) <= MEMORY_MIB_MAX, grown
    for name in besieged.nodes:
        lines = cluster.member(name).log.read_text().splitlines()
        assert all(line.isprintable() and isinstance(json.loads(line), dict) for line in lines)
        errors = {json.loads(line)["event"] for line in lines if json.loads(line)["level"] in ("error", "critical")}
        assert errors <= {"equivocation_seen"}
    cluster.members.pop(cluster.names[-1])
    await agree(cluster)
