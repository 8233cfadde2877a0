"""Two copies of a node and the signer of their votes, over a real socket with real TLS (P25)."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from p2pledger.consensus.journal import VoteRecord
from p2pledger.consensus.messages import Prepare, statement
from p2pledger.network.connection import authenticated
from p2pledger.network.conversation import Conversation
from p2pledger.network.transport import TLS_TO_SIGNERS, UNIX
from p2pledger.node.signer.connection import SignerConnection, open_signer
from p2pledger.node.signer.journal_store import SignerStore
from p2pledger.node.signer.port import SignerPort
from p2pledger.node.signer.wire import AwaitTurn, SignedReply, SignStatements, SpeakFor, TurnFree, VoiceGiven
from p2pledger.primitives.crypto import SigningKey, verify
from p2pledger.primitives.errors import ConfigError, Rejected
from p2pledger.primitives.ids import BlockHash, Bytes16, Epoch, Height, ValidatorId, View
from tests.support.ledger.network_stage import CHAIN, Member, member

KEY = SigningKey(b"k" * 32)
VALIDATOR = ValidatorId(KEY.public)
FIRST, SECOND = Bytes16(b"1" * 16), Bytes16(b"2" * 16)


def vote(block: bytes) -> Prepare:
    return Prepare(Epoch(0), View(0), Height(1), BlockHash(block * 32), VALIDATOR)


def asks(life: Bytes16, said: Prepare) -> SignStatements:
    return SignStatements(2, life, Height(0), None, (VoteRecord(said),), (said,))


def register_at(folder: Path, accepts_risk: bool = False) -> SignerStore:
    return SignerStore(folder / "register", folder / "floor", CHAIN, VALIDATOR, accepts_risk)


@asynccontextmanager
async def signer(folder: Path, node: Member, silence_s: float = 60.0) -> AsyncIterator[str]:
    """The address of one that runs meanwhile."""
    register = register_at(folder)
    port = SignerPort(node.key, node.certificate, KEY, register, silence_s)
    try:
        async with trio.open_nursery() as nursery:
            await nursery.start(port.server.serve, f"{UNIX}{folder}/socket", 0)
            yield f"{UNIX}{folder}/socket"
            nursery.cancel_scope.cancel()
    finally:
        register.close()


async def speaks(connection: SignerConnection, life: Bytes16) -> VoiceGiven:
    return await connection.ask(SpeakFor(1, life), VoiceGiven)


async def test_the_second_copy_speaks_when_the_first_hangs_up_and_never_against_it(tmp_path: Path) -> None:
    """It is told to wait until then; afterwards it has the first one's votes, and gets none beside them."""
    node = member("a")
    async with signer(tmp_path, node) as at, open_signer(at, 0, node.key, CHAIN) as second:
        async with open_signer(at, 0, node.key, CHAIN) as first:
            assert (await speaks(first, FIRST)).journal is None
            [signature] = (await first.ask(asks(FIRST, vote(b"x")), SignedReply)).signatures
            assert signature and verify(KEY.public, statement(CHAIN, vote(b"x")), signature)
            with pytest.raises(Rejected, match="another copy"):
                await speaks(second, SECOND)
            with pytest.raises(Rejected, match="another copy"):
                await second.ask(AwaitTurn(1), TurnFree)
        assert await second.ask(AwaitTurn(1), TurnFree)
        given = await speaks(second, SECOND)
        assert given.journal and given.journal.records == (VoteRecord(vote(b"x")),)
        with pytest.raises(Rejected, match="contradicts"):
            await second.ask(asks(SECOND, vote(b"y")), SignedReply)


async def test_a_copy_that_stands_still_loses_its_voice(tmp_path: Path) -> None:
    """By the signer's clock; when it moves again it is refused, whatever its own clock says."""
    node = member("a")
    async with signer(tmp_path, node, silence_s=0.5) as at, open_signer(at, 0, node.key, CHAIN) as first:
        await speaks(first, FIRST)
        async with open_signer(at, 0, node.key, CHAIN) as second:
            await speaks(second, SECOND)
            async with open_signer(at, 0, node.key, CHAIN) as again:
                with pytest.raises(Rejected, match="another copy"):
                    await again.ask(asks(FIRST, vote(b"x")), SignedReply)


async def test_only_the_nodes_own_key_is_answered(tmp_path: Path) -> None:
    """Neither another member nor whoever finds the socket."""
    node, stranger = member("a"), member("b")
    async with (
        signer(tmp_path, node) as at,
        authenticated("it", at, 0, node.node, stranger.key, CHAIN, TLS_TO_SIGNERS) as (stream, _, _),
    ):
        connection = SignerConnection(Conversation("it", node.node, stream, 10_000, 60.0))
        with pytest.raises(Rejected, match="not the node key"):
            await speaks(connection, FIRST)


async def test_a_register_outlives_its_process_and_is_missed_when_it_is_gone(tmp_path: Path) -> None:
    """T32: an emptied one would sign again. Where an operator accepts that, the copies learn how far the key may be."""
    register = register_at(tmp_path)
    register.notary.set_active_run(FIRST)
    register.keep(register.notary.take(FIRST, Height(0), None, [VoteRecord(vote(b"x"))]))
    register.close()
    again = register_at(tmp_path)
    assert again.notary.speaker == FIRST
    assert again.notary.facts == register.notary.facts
    again.close()
    (tmp_path / "register" / "data.mdb").unlink()
    with pytest.raises(ConfigError, match="missing"):
        register_at(tmp_path)
    anew = register_at(tmp_path, accepts_risk=True)
    assert anew.floor.lost is not None
    anew.close()
