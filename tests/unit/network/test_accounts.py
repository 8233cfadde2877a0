"""Many accounts on one session of the client port: who asks, what is refused, and what older nodes make of it."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
import trio

from p2pledger.client.links import Links, Node
from p2pledger.health.wire.api import NODE as DIALECT
from p2pledger.health.wire.api import (
    AccountReply,
    Challenge,
    GetAccount,
    Hello,
    InNameOf,
    Outcomes,
    Question,
    Reply,
    SubmitMany,
)
from p2pledger.health.wire.feed_api import Subscribe
from p2pledger.network.accounts import ACCOUNTS_MAX, STRANGERS_ACCOUNTS_MAX
from p2pledger.network.authentication import account_of, make_hello
from p2pledger.network.clients import ClientServer, Decided, Session
from p2pledger.network.connection import AccountMultiplexer
from p2pledger.primitives.codec import Record, Shape, encode
from p2pledger.primitives.crypto import SigningKey, sha256
from p2pledger.primitives.errors import Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey, Bytes16, Nonce
from tests.support.attack import Without
from tests.support.ledger.network_stage import CHAIN, HOST, PATIENCE_S, member
from tests.unit.network.test_clients import ALICE, BOB, CAROL, NODE, to

GATEWAY = ALICE
OLD = replace(DIALECT, requests=Shape(Question | Subscribe | SubmitMany))
"""What nodes of 0.1.0 understand."""


def who(account: SigningKey) -> Bytes16:
    return Bytes16(account.public[:16])


async def tells_who(session: Session, request: GetAccount) -> Reply:
    return AccountReply(request.id, session.role, Nonce(1), Bytes16(session.account[:16]))


def takes_many(session: Session, request: Record, decided: Decided) -> bool:
    if isinstance(request, SubmitMany):
        decided(Outcomes(request.id, (), (), True))
        return True
    return False


@asynccontextmanager
async def node_of(dialect: object = DIALECT) -> AsyncIterator[tuple[ClientServer, Node, trio.Nursery]]:
    """A node that says who asks."""

    def role_of(account: AccountKey) -> str:
        return "stranger" if account == BOB.public else "practitioner"

    server = ClientServer(
        NODE.key,
        NODE.certificate,
        CHAIN,
        tells_who,
        role_of,
        taker=takes_many,
        dialect=dialect,  # type: ignore[arg-type]
    )
    async with trio.open_nursery() as nursery:
        port = await nursery.start(server.serve, HOST, 0)
        with trio.fail_after(PATIENCE_S):
            yield server, Node(HOST, port, NODE.node), nursery
        nursery.cancel_scope.cancel()


async def asked_by(links: Links, node: Node, account: SigningKey) -> AccountReply:
    reply = await links.as_account(account).call(node, GetAccount(0))
    assert isinstance(reply, AccountReply)
    return reply


async def test_many_accounts_share_one_session_and_each_is_answered_as_itself() -> None:
    """A reader costs a node no connection, and has the rights of its own key, not of the session's."""
    readers = [SigningKey(sha256(bytes([number]))) for number in range(40)]
    async with node_of() as (server, node, nursery):
        links = Links(nursery, CHAIN, [node], GATEWAY)
        for reader in (*readers, BOB, GATEWAY, *readers):
            reply = await asked_by(links, node, reader)
            assert (reply.identity, reply.role) == (who(reader), "stranger" if reader is BOB else "practitioner")
        assert server.counters.sessions == 1


async def test_an_account_that_was_forgotten_is_known_again_when_it_asks(monkeypatch: pytest.MonkeyPatch) -> None:
    """What a node remembers of a session is bounded, and nobody notices."""
    assert STRANGERS_ACCOUNTS_MAX < ACCOUNTS_MAX == 1_024
    monkeypatch.setattr("p2pledger.network.clients.ACCOUNTS_MAX", 1)
    async with node_of() as (_, node, nursery):
        links = Links(nursery, CHAIN, [node], GATEWAY)
        for reader in (BOB, CAROL, BOB, CAROL):
            assert (await asked_by(links, node, reader)).identity == who(reader)


async def test_a_node_that_does_not_know_it_has_a_session_for_each_account() -> None:
    """A new client among nodes of 0.1.0 goes on as clients did; only the first question costs a session more."""
    async with node_of(OLD) as (server, node, nursery):
        links = Links(nursery, CHAIN, [node], GATEWAY)
        for reader in (BOB, CAROL, BOB, CAROL):
            assert (await asked_by(links, node, reader)).identity == who(reader)
        assert server.counters.malformed == 1
        assert sorted(session.account for session in server.sessions) == sorted([BOB.public, CAROL.public])


async def test_sessions_of_single_accounts_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """Who has rested for longest makes room at an old node."""
    monkeypatch.setattr("p2pledger.client.sessions._OTHERS_MAX", 2)
    readers = [SigningKey(sha256(bytes([number]))) for number in range(6)]
    async with node_of(OLD) as (server, node, nursery):
        links = Links(nursery, CHAIN, [node], GATEWAY)
        for reader in readers:
            assert (await asked_by(links, node, reader)).identity == who(reader)
        assert server.counters.sessions == 7
        await trio.testing.wait_all_tasks_blocked(0.05)
        assert {session.account for session in server.sessions} == {reader.public for reader in readers[-2:]}


async def test_what_is_submitted_together_has_its_replies_on_the_shared_session() -> None:
    """At a node of 0.1.0 on a session of the account's own, without a word lost."""
    for dialect, sessions in ((DIALECT, 1), (OLD, 2)):
        async with node_of(dialect) as (server, node, nursery):
            links = Links(nursery, CHAIN, [node], GATEWAY)
            for _ in range(2):
                async with links.as_account(BOB).submit_many(node, SubmitMany(0, (b"transaction",), 0)) as replies:
                    assert [reply async for reply in _until_last(replies)]
            assert server.counters.sessions == sessions


async def _until_last(replies: trio.MemoryReceiveChannel[Reply]) -> AsyncIterator[Reply]:
    async for reply in replies:
        yield reply
        if isinstance(reply, Outcomes) and reply.is_last:
            return


@pytest.mark.attack("T4")
async def test_nobody_asks_in_a_name_whose_key_it_does_not_have(
    monkeypatch: pytest.MonkeyPatch, without: Without
) -> None:
    """A hello that was made for another session, or by another key, ends the session unanswered."""

    def stolen(speaker: AccountMultiplexer, account: SigningKey, question: bytes) -> bytes:
        earlier = Challenge(CHAIN, bytes(32))
        return encode(InNameOf(make_hello(earlier, NODE.node, account, bytes(32)), question))

    def forged(speaker: AccountMultiplexer, account: SigningKey, question: bytes) -> bytes:
        own = make_hello(speaker.challenge, NODE.node, GATEWAY, bytes(32))
        return encode(InNameOf(Hello(AccountKey(account.public), own.nonce, own.signature), question))

    for misdeed in (stolen, forged):
        monkeypatch.setattr(AccountMultiplexer, "in_name_of", misdeed)
        async with node_of() as (_, node, _), to(node.port, GATEWAY) as connection:
            with without(account_of, "raise Rejected("):
                reply = await connection.call(GetAccount(0), BOB)
                assert isinstance(reply, AccountReply)
                assert reply.identity == who(BOB)
        async with node_of() as (server, node, _), to(node.port, GATEWAY) as connection:
            with pytest.raises(Unavailable, match="is not signed for this connection"):
                await connection.call(GetAccount(0), BOB)
            assert server.counters.failures == 0


def test_other_nodes_are_not_meant() -> None:
    """A dishonest node cannot use a hello at another one: the signature names the node."""
    challenge = Challenge(CHAIN, bytes(32))
    hello = make_hello(challenge, NODE.node, BOB, bytes(32))
    assert account_of(hello, challenge, NODE.node) == BOB.public
    with pytest.raises(Rejected):
        account_of(hello, challenge, member("other node").node)
