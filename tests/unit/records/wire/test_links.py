"""Connections to vaults that stay open: many readers over few of them, each answered as itself."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace

import pytest
import trio

from p2pledger.network.clients import ClientServer
from p2pledger.network.connection import AccountSessionsFull
from p2pledger.primitives.crypto import SigningKey, sha256
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey, NodeId
from p2pledger.records.wire import service
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.records.wire.links import CONNECTIONS_MAX, VaultConnectionPool
from p2pledger.records.wire.service import SETTINGS, VAULT, Caller, settings_for, vault_port
from p2pledger.records.wire.wire import QUESTION, Answer, GetObject, ObjectReply, Question
from tests.support.ledger.network_stage import CHAIN, HOST, PATIENCE_S, member

TAL = member("Tal")
GATEWAY = SigningKey(sha256(b"gateway"))
READERS = [SigningKey(sha256(b"reader %d" % number)) for number in range(30)]
ANY = GetObject(bytes(32))


@dataclass
class Vault:
    """Answers each question with the key of who asks, and whether it came through the gateway."""

    port: int = 0
    callers: list[Caller] = field(default_factory=list)
    refuses: bool = False

    async def answer(self, caller: Caller, question: Question) -> Answer:
        self.callers.append(caller)
        if self.refuses:
            raise Rejected(Code.E_NOT_FOUND, "nothing here")
        return ObjectReply(caller.key)

    @asynccontextmanager
    async def up(self, settings=SETTINGS) -> AsyncIterator[tuple[ClientServer, VaultAddress]]:
        gateways = {AccountKey(GATEWAY.public)}
        port = vault_port(TAL.key, TAL.certificate, CHAIN, {}, self.answer, gateways, settings)
        async with trio.open_nursery() as nursery:
            self.port = await nursery.start(port.serve, HOST, self.port)
            with trio.fail_after(PATIENCE_S):
                yield port, VaultAddress("Tal", HOST, self.port, NodeId(TAL.key.public))
            nursery.cancel_scope.cancel()


@asynccontextmanager
async def links() -> AsyncIterator[VaultConnectionPool]:
    async with trio.open_nursery() as nursery:
        yield VaultConnectionPool(nursery, CHAIN, GATEWAY)
        nursery.cancel_scope.cancel()


async def ask(links: VaultConnectionPool, address: VaultAddress, reader: SigningKey) -> None:
    assert (await links.ask(address, ANY, ObjectReply, reader)).data == reader.public


@pytest.mark.slow
async def test_many_readers_share_open_connections() -> None:
    """One handshake serves one reader after the other; at once there are a dozen, and nobody is turned away."""
    vault = Vault()
    async with vault.up() as (port, address), links() as gateway:
        for reader in READERS:
            await ask(gateway, address, reader)
        assert port.counters.sessions == 1
        async with trio.open_nursery() as nursery:
            for reader in READERS:
                nursery.start_soon(ask, gateway, address, reader)
        assert port.counters.sessions <= CONNECTIONS_MAX
        assert all(caller.gateway == GATEWAY.public and caller.organisation is None for caller in vault.callers)


async def test_requests_share_the_connections_that_the_other_gateways_have_left() -> None:
    """Only a gateway that has no connection at all is turned away."""
    async with Vault().up(replace(SETTINGS, sessions_per_account_max=2)) as (port, address), links() as gateway:
        async with trio.open_nursery() as nursery:
            for reader in READERS[:6]:
                nursery.start_soon(ask, gateway, address, reader)
        assert port.counters.sessions == 2
        assert port.counters.refused >= 4

        async def refused(late: VaultConnectionPool) -> None:
            with pytest.raises(AccountSessionsFull):
                await ask(late, address, READERS[0])

        async with links() as late, trio.open_nursery() as nursery:
            for _ in range(2):
                nursery.start_soon(refused, late)


def test_more_sessions_make_room_for_more_gateways() -> None:
    assert settings_for(64) == SETTINGS
    assert settings_for(64 + 32).sessions_per_account_max == 3 * 2 * CONNECTIONS_MAX


async def test_a_refusal_is_an_answer_and_closes_nothing() -> None:
    vault = Vault(refuses=True)
    async with vault.up() as (port, address), links() as gateway:
        for reader in READERS[:3]:
            with pytest.raises(Rejected) as refused:
                await ask(gateway, address, reader)
            assert refused.value.code is Code.E_NOT_FOUND
        assert port.counters.sessions == 1


async def test_a_vault_that_was_started_again_is_asked_again() -> None:
    """The connection that rested is gone; nobody notices."""
    vault = Vault()
    async with links() as gateway:
        async with vault.up() as (_, address):
            await ask(gateway, address, READERS[0])
        async with vault.up() as (_, address):
            await ask(gateway, address, READERS[0])
        with pytest.raises(Unavailable):
            await ask(gateway, address, READERS[0])


async def test_a_vault_of_0_1_0_has_a_connection_for_each_question(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service, "VAULT", replace(VAULT, requests=QUESTION))
    vault = Vault()
    async with vault.up() as (port, address), links() as gateway:
        for reader in READERS[:3]:
            await ask(gateway, address, reader)
        assert port.counters.malformed == 1
        assert not any(caller.gateway for caller in vault.callers)


async def test_somebody_elses_program_is_no_gateway() -> None:
    """Whoever is not on the list may ask for many readers, too, and gets what readers get."""
    vault = Vault()
    async with vault.up() as (_, address), trio.open_nursery() as nursery:
        await ask(VaultConnectionPool(nursery, CHAIN, READERS[0]), address, READERS[1])
        nursery.cancel_scope.cancel()
    assert [(caller.key, caller.gateway) for caller in vault.callers] == [(READERS[1].public, None)]
