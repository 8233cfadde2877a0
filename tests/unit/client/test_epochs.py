"""Clients follow a chain whose members change, from the genesis or from where they were, and never back (P18)."""

from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from p2pledger.client.epochs import Epochs, Forked
from p2pledger.client.feed import open_feed
from p2pledger.client.receipts import proven_receipt
from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.client.verify import check_epoch_is_current, check_line, check_log_reply
from p2pledger.consensus.anchor import check_anchor
from p2pledger.health.records.versions import RecordSupersede
from p2pledger.health.wire.api import Reply, Request
from p2pledger.network.epoch_api import GetPassages
from p2pledger.network.status_api import GetStatus
from p2pledger.primitives.errors import Code, ProofError, Rejected
from tests.support.attack import Without
from tests.support.client.chain import SEATS
from tests.support.client.moving import MovingChain, known, lived
from tests.support.client.nodes import HonestNode, MisbehavingNode, client_of
from tests.support.health.world import BERG, DOCTOR, PATIENT, PID, batch
from tests.support.ledger.ledger import id16
from tests.unit.client.test_doctor import status

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("epochs", [1, 3, 100])
async def test_a_client_with_nothing_but_the_genesis_follows(epochs: int) -> None:
    """By itself, page by page; what was proven in the first epoch still is, and so is what happens now."""
    chain = lived(epochs)
    node = HonestNode(chain)
    node.page_passages = 40
    async with client_of(chain, [node], PATIENT) as client:
        assert len((await client.log(PID)).lines) == 1
        await client.line(PID, 1)
        assert client.epochs.charters.newest == chain.charter()
        assert node.passages_asked == (epochs + 39) // 40 + 1
    async with client_of(chain, [node], BERG) as client:
        receipt = await client.submit(batch(batch_id=id16("late")))
        assert receipt.evidence.anchor.headers[0].epoch == epochs


async def test_failing_nodes_at_the_head_of_the_list_do_not_hide_an_upgrade() -> None:
    """A list may begin with more than f nodes that have left the consortium."""
    chain = lived(0)
    chain.adopt(2)

    async def refuse(node: HonestNode, request: Request) -> Reply | None:
        raise Rejected(Code.E_UNAVAILABLE, "this node is out of service")

    nodes = [MisbehavingNode(chain, refuse), MisbehavingNode(chain, refuse), HonestNode(chain)]
    async with client_of(chain, nodes, PATIENT, ClientTimeouts(silence_s=60)) as client:
        await client.update_epochs()
        assert client.epochs.charters.newest.rules == 2


async def test_the_time_of_a_chain_is_learnt_from_those_who_vote_now() -> None:
    """After all clocks were ahead, a client with its own clock alone would send what has expired."""
    chain = lived(2)

    async def tell(node: HonestNode, request: Request) -> Reply | None:
        if not isinstance(request, GetStatus):
            return None
        last = chain.headers[-1]
        return replace(status("City"), id=request.id, height=last.height, block_time_ms=last.time_ms)

    async with client_of(chain, [MisbehavingNode(chain, tell)], PATIENT) as client:
        client.time.now_s = lambda: 0.0
        await client.time.ask_again()
        assert client.time.now_ms() == chain.headers[-1].time_ms


async def test_a_client_notices_that_its_members_have_other_rules(tmp_path: Path) -> None:
    """Though they are the same, so that no proof tells. It keeps what it has learnt, for commands without a node."""
    chain, file = lived(0), tmp_path / "passages"
    async with client_of(chain, [HonestNode(chain)], BERG, epochs=Epochs(chain.founding, file)) as client:
        assert not await client.can(RecordSupersede)
        chain.adopt(2)
        assert await client.can(RecordSupersede)
    assert Epochs(chain.founding, file).can(RecordSupersede)


async def test_nobody_asks_for_passages_while_the_members_stay(tmp_path: Path) -> None:
    """Nodes of 0.1.0 would end the session; and there is nothing to keep."""
    chain = lived(0)
    node = HonestNode(chain)
    async with client_of(chain, [node], PATIENT, epochs=Epochs(chain.founding, tmp_path / "passages")) as client:
        await client.log(PID)
    assert node.passages_asked == 0 and not [*tmp_path.iterdir()]


async def test_what_was_learnt_is_kept_and_what_was_lost_is_learnt_again(tmp_path: Path) -> None:
    chain, file = lived(3), tmp_path / "passages"
    node = HonestNode(chain)

    async def asked() -> int:
        before = node.passages_asked
        async with client_of(chain, [node], PATIENT, epochs=Epochs(chain.founding, file)) as client:
            await client.log(PID)
        return node.passages_asked - before

    assert [await asked(), await asked()] == [2, 0]
    data = file.read_bytes()
    for damaged in (data[:-1], b"p2pledger/passages/2\n", data.replace(b"/1\n", b"/0\n"), data[:40] + data[41:]):
        file.write_bytes(damaged)
        assert [await asked(), await asked()] == [2, 0]
        assert file.read_bytes() == data
    file.unlink()
    assert [await asked(), await asked()] == [2, 0]
    chain.move()
    assert [await asked(), await asked()] == [2, 0]


async def test_a_place_that_cannot_be_written_costs_a_question_and_no_more(tmp_path: Path) -> None:
    chain = lived(1)
    missing = Epochs(chain.founding, tmp_path / "no such folder" / "passages")
    async with client_of(chain, [HonestNode(chain)], PATIENT, epochs=missing) as client:
        assert len((await client.log(PID)).lines) == 1


@pytest.mark.attack("T104")
async def test_members_who_were_replaced_say_nothing_about_now(without: Without) -> None:
    """Their keys may have been stolen since: a log without the access, flawless, signed by those of the genesis."""
    chain, past = lived(3), MovingChain()
    past.tick()
    with without(check_epoch_is_current, "if epoch + 1 < newest"):
        assert check_log_reply(past.log_reply(PID), known(chain).charters, PID).lines == ()
    with pytest.raises(ProofError, match="the answer is of epoch 0, and the chain has reached epoch 3"):
        check_log_reply(past.log_reply(PID), known(chain).charters, PID)
    async with client_of(chain, [HonestNode(past), HonestNode(chain)], PATIENT, epochs=known(chain)) as client:
        assert len((await client.log(PID)).lines) == 1


@pytest.mark.attack("T104")
def test_members_who_were_replaced_decide_nothing_after_their_epoch(without: Without) -> None:
    """Not even a receipt, which may be as old as it likes; one of their own time stays good."""
    chain, past = lived(1), lived(0)
    charters, good = known(chain).charters, chain.line_reply(PID, 1)
    assert check_line(charters, PID, 1, good.line, good.evidence).sequence == 1
    past.tick()
    assert past.ask("later") == Code.OK
    past.tick()
    forged = past.line_reply(PID, 2)
    with without(check_anchor, "if end is not None"):
        assert check_line(charters, PID, 2, forged.line, forged.evidence).sequence == 2
    with pytest.raises(ProofError, match="line 2: epoch 0 ended with block"):
        check_line(charters, PID, 2, forged.line, forged.evidence)


def test_the_epoch_before_speaks_until_the_newest_has_a_checkpoint() -> None:
    chain = lived(0)
    reply = chain.log_reply(PID)
    chain.move()
    assert len(check_log_reply(reply, known(chain).charters, PID).lines) == 1


async def test_a_fork_stops_every_client_that_sees_it() -> None:
    """No other node is asked: whoever is right, more members have lied than may."""
    chain, rival = lived(2), lived(2, "usurper")
    nodes = [HonestNode(rival), HonestNode(chain)]
    async with client_of(chain, nodes, PATIENT, epochs=known(chain)) as client:
        with pytest.raises(Forked, match=r"^the chain has forked: blocks .* both end one epoch"):
            await client.log(PID)


@pytest.mark.parametrize(
    "answer",
    [lambda passages: passages[1:], lambda passages: passages[::-1], lambda _: []],
    ids=["short", "back", "none"],
)
async def test_a_node_that_cannot_say_who_votes_is_passed_over(answer: Callable[[list], list]) -> None:  # type: ignore[type-arg]
    """Whether it lies about them or does not know the question."""
    chain, liar = lived(3), lived(3)
    liar.passages = answer(liar.passages)

    async def ignorant(node: HonestNode, request: Request) -> Reply | None:
        if isinstance(request, GetPassages):
            raise Rejected(Code.E_FORMAT, "unknown")
        return None

    nodes = [HonestNode(liar), MisbehavingNode(chain, ignorant), HonestNode(chain)]
    async with client_of(chain, nodes, PATIENT) as client:
        assert len((await client.log(PID)).lines) == 1


def test_members_keep_their_names_under_new_keys() -> None:
    """And whoever has left is still known: it has shares until others have been given theirs."""
    chain = lived(2)
    epochs = known(chain)
    assert len(epochs.charters.seats) == 12
    assert {epochs.names[seat.id] for seat in chain.charter().validators.members} == set(SEATS)
    assert {epochs.names[seat.id] for seat in chain.founding.validators.members} == set(SEATS)


async def test_feeds_and_single_receipts_follow_too() -> None:
    chain = lived(3)
    async with client_of(chain, [HonestNode(chain)], PATIENT) as client:
        nodes = client.nodes
        async with open_feed(chain.founding, nodes, PATIENT, ["access"]) as notices:
            notice = await anext(notices)
            assert notice.is_proven
            chain.move()
            assert chain.ask("again") == Code.OK
            chain.tick()
            notice = await anext(notices)
            assert notice.anchor.headers[0].epoch == 4
        receipt = await proven_receipt(chain.founding, nodes, DOCTOR, DOCTOR.public, chain.nonces[DOCTOR.public])
        assert receipt.code == Code.OK
