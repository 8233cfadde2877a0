"""Who may sign for a chain, as far as its clients have learnt it: passage by passage from the genesis (P18).

Nobody asks before a proof needs it, so a chain whose members never change costs nothing. What was learnt is kept in a
small file, and nobody is led back behind it.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

import trio

from p2pledger import rules
from p2pledger.chain.epoch_config import Charter, Charters
from p2pledger.chain.genesis import Founding
from p2pledger.consensus.anchor import Anchor, UnknownValidators
from p2pledger.consensus.epoch_change import Passage, RivalPassage, follow
from p2pledger.network.connection import ClientConnection
from p2pledger.network.epoch_api import GetPassages, PassagesReply
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import (
    ConfigError,
    InvalidInput,
    P2PLedgerError,
    PeerFault,
    ProofError,
    StoreError,
    Unavailable,
)
from p2pledger.primitives.ids import Epoch
from p2pledger.storage.files import put_private, read_private

A = TypeVar("A")
Ask = Callable[[GetPassages], Awaitable[PassagesReply]]
"""Puts the question to one node."""

_FAULTS = (Unavailable, PeerFault, ProofError, InvalidInput, trio.TooSlowError)
_MARK = b"p2pledger/passages/1\n"
_FILE_BYTES_MAX = 64 * 1024 * 1024
"""Over nine thousand changes among fifty members."""


class Forked(P2PLedgerError):
    """The chain has two histories. No other node's answer mends that, so it is none of the faults of a node."""


class Epochs:
    """The charters of one chain with what proves them. Clients may share one."""

    def __init__(self, founding: Founding, file: Path | None = None) -> None:
        """`file`: where it is kept. One that is lost or damaged is learnt again."""
        self.charters = Charters(founding)
        """They grow while one uses them."""
        self.later_names: dict[bytes, str] = {}
        """Of organisations that no genesis names, as nodes have said (`LedgerClient.know_names`)."""
        self._passages: list[Passage] = []
        self._file = file
        self._learning = trio.Lock()
        if file is not None:
            with suppress(FileNotFoundError, ConfigError, InvalidInput, ProofError):
                self.learn(_read(file))

    @property
    def faulty_max(self) -> int:
        """How many of the newest members may lie."""
        return self.charters.newest.validators.f

    @property
    def names(self) -> dict[bytes, str]:
        """Members by the keys of their validators and nodes, those that they had and those that they have."""
        known = self.later_names | {card.organisation: card.name for card in self.charters.founding.genesis.cards}
        named = [(seat, known[seat.organisation]) for seat in self.charters.seats if seat.organisation in known]
        return {key: name for seat, name in named for key in (seat.id, seat.node)}

    def can(self, operation: type[Record]) -> bool:
        """Whether the chain's newest rules have this operation; without it the chain refuses what is built on it."""
        return rules.have(self.charters.newest.rules, operation)

    def passages_to(self, anchor: Anchor) -> tuple[Passage, ...]:
        """What somebody who holds nothing but the genesis needs to believe a proof that we believe."""
        last = anchor.headers[-1]
        if last.validators_hash == self.charters.founding.validators.hash:
            return ()
        return tuple(self._passages[: last.epoch])

    async def believed(self, check: Callable[[], A], ask: Ask) -> A:
        """What the check returns. If it meets validators that are not known, the node is asked who they are first.

        Raises what the check does, and Forked.
        """
        while True:
            known = self.charters.newest
            try:
                return check()
            except UnknownValidators:
                if not await self._has_learnt(known, ask):
                    raise

    async def update(self, ask: Ask) -> None:
        """Learn what a node knows beyond: no proof needs it where only the rules have changed. Raises Forked."""
        await self._has_learnt(self.charters.newest, ask)

    async def _has_learnt(self, known: Charter, ask: Ask) -> bool:
        """Whether there is a newer charter now, from this node or from others who were asked meanwhile."""
        async with self._learning:
            if self.charters.newest is known:
                await self._follow(known.epoch, ask)
                if self.charters.newest is not known:
                    await self._keep()
                elif known.epoch:  # its history may have left ours long ago
                    await self._follow(Epoch(0), ask)
        return self.charters.newest is not known

    async def _follow(self, first: Epoch, ask: Ask) -> None:
        """What the node says from an epoch on, as far as it follows from what is known; raises Forked."""
        with suppress(*_FAULTS):  # a node of 0.1.0 does not know the question
            while passages := (await ask(GetPassages(0, first))).passages:
                self.learn(passages)
                if passages[-1].charter.epoch <= first:
                    return
                first = passages[-1].charter.epoch

    async def _keep(self) -> None:
        if self._file is not None:
            with suppress(StoreError):  # then it is learnt again next time
                await trio.to_thread.run_sync(put_private, self._file, _MARK + encode(tuple(self._passages)))

    def learn(self, passages: Sequence[Passage]) -> None:
        """Follow them from any epoch that is known; raises ProofError, Forked."""
        for passage in passages:
            try:
                follow([passage], self.charters)
            except RivalPassage as rival:
                raise Forked(
                    f"the chain has forked: {rival}; trust none of its nodes until the members have explained it"
                ) from rival
            if passage.charter.epoch > len(self._passages):
                self._passages.append(passage)


def asked_over(connection: ClientConnection) -> Ask:
    """The question by itself, for whoever has one connection and no `Asker`."""

    async def ask(question: GetPassages) -> PassagesReply:
        reply = await connection.call(question)
        if not isinstance(reply, PassagesReply):
            raise PeerFault(connection.server, f"answered a question for passages with {type(reply).__name__}")
        return reply

    return ask


def _read(file: Path) -> tuple[Passage, ...]:
    """Raises FileNotFoundError, ConfigError, InvalidInput."""
    data = read_private(file, _FILE_BYTES_MAX)
    if not data.startswith(_MARK):
        raise InvalidInput(f"{file} has no passages in the form that this program reads")
    return decode(tuple[Passage, ...], data.removeprefix(_MARK), _FILE_BYTES_MAX)
