"""Custodians with their vault services on the loopback interface: real keys, real TLS, real folders."""

import errno
import os
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
import trio

from p2pledger.network.port import ClientSettings
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.objects.copies import Copies
from p2pledger.records.objects.objects import DirectoryStore, ObjectStore
from p2pledger.records.objects.replicas import Replicas
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.records.wire.service import SETTINGS, Caller, vault_port
from p2pledger.records.wire.wire import Answer, Question
from tests.support.ledger.network_stage import CHAIN, HOST, Member, member

NAMES = ("Berg", "Tal", "See")
OWNER = member("Berg")


def organisation(name: str) -> Bytes16:
    return sha256(name.encode())[:16]


BERG = organisation("Berg")
MEMBERS = {member(name).node: organisation(name) for name in NAMES}


@dataclass
class Holder:
    """One custodian's service; it keeps copies for the others and has nothing for readers."""

    name: str
    folder: Path
    settings: ClientSettings = SETTINGS
    has_room: bool = True
    port: int = 0

    def __post_init__(self) -> None:
        self.member: Member = member(self.name)
        self.copies = Copies(self.member.node, self.store, lambda: self.has_room)
        self.service = vault_port(
            self.member.key, self.member.certificate, CHAIN, MEMBERS, self.answer, settings=self.settings
        )

    def store(self, owner: Bytes16 = BERG) -> ObjectStore:
        return DirectoryStore(self.folder / self.name / owner.hex())

    async def answer(self, caller: Caller, question: Question) -> Answer:
        assert caller.organisation is not None, "no reader asks here"
        return await self.copies.answer(caller.organisation, question)

    @property
    def address(self) -> VaultAddress:
        return VaultAddress(self.name, HOST, self.port, self.member.node)

    @asynccontextmanager
    async def up(self) -> AsyncIterator[VaultAddress]:
        """Its service runs; again at the same port."""
        async with trio.open_nursery() as nursery:
            self.port = await nursery.start(self.service.serve, HOST, self.port)
            yield self.address
            nursery.cancel_scope.cancel()


def any_manifest(name: bytes, data: bytes) -> bool:
    """The seal of a test's manifests: they begin with their batch."""
    return data.startswith(name)


def replicas(
    own: ObjectStore, *holders: Holder, copies: int = 2, check: Callable[[bytes, bytes], bool] = any_manifest
) -> Replicas:
    """Berg's own store and its copies at these holders."""
    return Replicas(own, [holder.address for holder in holders], OWNER.key, CHAIN, copies, check)


def break_disk(monkeypatch: pytest.MonkeyPatch, root: Path, *calls: str) -> None:
    """Make these functions of `os` fail with EIO for `root` and everything under it."""

    def failing(real: Callable[..., object]) -> Callable[..., object]:
        def call(path: object, *arguments: object, **options: object) -> object:
            if str(path).startswith(str(root)):
                raise OSError(errno.EIO, os.strerror(errno.EIO))
            return real(path, *arguments, **options)

        return call

    for name in calls:
        monkeypatch.setattr(os, name, failing(getattr(os, name)))
