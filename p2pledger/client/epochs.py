"""Track a chain's validator sets by following epoch change proofs from the genesis (protocol.md, P18).

The proofs are fetched only when another proof needs them, so a chain whose validators never change costs nothing. They
can be cached in a small file, which also prevents a node from rolling the client back to an older epoch.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

import trio

from p2pledger.chain.epoch_config import EpochConfig, EpochConfigs
from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.client.connection import ClientConnection
from p2pledger.consensus.anchor import Anchor, UnknownValidators
from p2pledger.consensus.epoch_change import EpochChangeProof, RivalPassage, follow
from p2pledger.home.files import put_private, read_private
from p2pledger.moved import names_of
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

A = TypeVar("A")
Ask = Callable[[GetPassages], Awaitable[PassagesReply]]
"""A function that requests epoch change proofs from one node."""

_FAULTS = (Unavailable, PeerFault, ProofError, InvalidInput, trio.TooSlowError)
_MARK = b"p2pledger/passages/1\n"
_FILE_BYTES_MAX = 64 * 1024 * 1024
"""Enough for over 9,000 epoch changes with 50 members."""


class Forked(P2PLedgerError):
    """The chain has two conflicting histories. Asking another node cannot fix this, so the client does not retry."""


class Epochs:
    """The known epoch configurations of one chain, with their proofs. Several clients can share one instance."""

    def __init__(self, founding: VerifiedGenesis, file: Path | None = None) -> None:
        """`file` is an optional cache. If it is missing or damaged, the proofs are fetched again."""
        self.charters = EpochConfigs(founding)
        """The verified epoch configurations. New ones are added in place."""
        self.later_names: dict[bytes, str] = {}
        """The names of organisations that joined after the genesis (see `LedgerClient.load_member_names`)."""
        self._passages: list[EpochChangeProof] = []
        self._file = file
        self._learning = trio.Lock()
        if file is not None:
            with suppress(FileNotFoundError, ConfigError, InvalidInput, ProofError):
                self.learn(_read(file))

    @property
    def faulty_max(self) -> int:
        """The number of validators that may be faulty (f) in the newest known epoch."""
        return self.charters.newest.validators.f

    @property
    def names(self) -> dict[bytes, str]:
        """Member names by validator key and by node key, for both past and present keys."""
        known = self.later_names | {card.organisation: card.name for card in self.charters.founding.genesis.cards}
        named = [(seat, known[seat.organisation]) for seat in self.charters.seats if seat.organisation in known]
        return {key: name for seat, name in named for key in (seat.id, seat.node)}

    def can(self, operation: type[Record]) -> bool:
        """Return whether the newest known protocol version supports this operation."""
        from p2pledger.health import protocol_versions as rules  # This loads the whole health application.

        return rules.have(self.charters.newest.rules, operation)

    def reaches(self, anchor: Anchor) -> bool:
        """Return whether the known epochs suffice to verify the certified headers in `anchor`."""
        last = anchor.headers[-1]
        return last.epoch <= len(self._passages) or last.validators_hash == self.charters.founding.validators.hash

    def passages_to(self, anchor: Anchor) -> tuple[EpochChangeProof, ...]:
        """Return the epoch change proofs needed to verify the certified headers in `anchor` from the genesis alone.

        Raises Unavailable if some are not known, rather than letting the caller write a proof that nobody can verify.
        """
        last = anchor.headers[-1]
        if not self.reaches(anchor):
            raise Unavailable(f"the changes of members up to epoch {last.epoch} could not be fetched; try another node")
        if last.validators_hash == self.charters.founding.validators.hash:
            return ()
        return tuple(self._passages[: last.epoch])

    async def believed(self, check: Callable[[], A], ask: Ask) -> A:
        """Run the proof verification `check`, and return its result.

        If the proof is signed by an unknown validator set, fetch newer epochs and retry. Raises whatever `check`
        raises, or Forked.
        """
        while True:
            known = self.charters.newest
            try:
                return check()
            except UnknownValidators:
                if not await self._has_learnt(known, ask):
                    raise

    async def update(self, ask: Ask) -> None:
        """Fetch any newer epochs from a node. Raises Forked.

        This is needed to notice a protocol upgrade: if the validators stay the same, no proof triggers a fetch.
        """
        await self._has_learnt(self.charters.newest, ask)

    async def _has_learnt(self, known: EpochConfig, ask: Ask) -> bool:
        """Fetch newer epochs unless a concurrent call already has, and return whether one after `known` is
        now known.
        """
        async with self._learning:
            if self.charters.newest is known:
                await self._follow(known.epoch, ask)
                if self.charters.newest is not known:
                    await self._keep()
                elif known.epoch:  # check from the start, in case the node's history forked earlier
                    await self._follow(Epoch(0), ask)
        return self.charters.newest is not known

    async def _follow(self, first: Epoch, ask: Ask) -> None:
        """Fetch and verify a node's epoch change proofs from epoch `first` on. Ignores node faults; raises Forked."""
        with suppress(*_FAULTS):  # 0.1.0 nodes do not support this request
            while passages := (await ask(GetPassages(0, first))).passages:
                self.learn(passages)
                if passages[-1].charter.epoch <= first:
                    return
                first = passages[-1].charter.epoch

    async def _keep(self) -> None:
        if self._file is not None:
            with suppress(StoreError):  # without the cache, the proofs are fetched again next time
                await trio.to_thread.run_sync(put_private, self._file, _MARK + encode(tuple(self._passages)))

    def learn(self, passages: Sequence[EpochChangeProof]) -> None:
        """Verify and add epoch change proofs, which may start at any known epoch. Raises ProofError or Forked."""
        for passage in passages:
            try:
                follow([passage], self.charters)
            except RivalPassage as rival:
                raise Forked(
                    f"the chain has forked: {rival}; trust none of its nodes until the members have explained it"
                ) from rival
            if passage.charter.epoch > len(self._passages):
                self._passages.append(passage)


def epoch_fetcher_for(connection: ClientConnection) -> Ask:
    """Return a function that requests epoch change proofs over one connection, for callers without an `Asker`."""

    async def ask(question: GetPassages) -> PassagesReply:
        reply = await connection.call(question)
        if not isinstance(reply, PassagesReply):
            raise PeerFault(connection.server, f"answered a request for epoch changes with {type(reply).__name__}")
        return reply

    return ask


def _read(file: Path) -> tuple[EpochChangeProof, ...]:
    """Read the cache file. Raises FileNotFoundError, ConfigError or InvalidInput."""
    data = read_private(file, _FILE_BYTES_MAX)
    if not data.startswith(_MARK):
        raise InvalidInput(f"{file} is not an epoch cache in a format that this version reads")
    return decode(tuple[EpochChangeProof, ...], data.removeprefix(_MARK), _FILE_BYTES_MAX)


__getattr__ = names_of(__name__)
