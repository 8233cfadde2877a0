"""Members come, leave, are suspended and come back, while machines and networks fail."""

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from random import Random

import trio

from bench.population import Sender
from p2pledger.chain.new_member import CandidateValidator
from p2pledger.chain.transaction import sign
from p2pledger.client.ledger import LedgerClient, Receipt
from p2pledger.client.members import Membership, membership
from p2pledger.execution.governance import CastVote, ProposalMade, Propose
from p2pledger.execution.proposals import SeatsChange
from p2pledger.node.genesis.files import card_from_json
from p2pledger.node.home.home import Home, Layout, read_text
from p2pledger.node.keys.key_erasure import renew_consensus_key
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import Code, Unavailable
from p2pledger.primitives.ids import Millis
from p2pledger.wallet.consents import events_of
from tests.chaos.machines import LATER, READY_S, Machines
from tests.node.health import until

HOUR_MS = 3_600_000


@dataclass
class Voter:
    """Who speaks for a member."""

    name: str
    organisation: bytes
    sender: Sender
    ledger: LedgerClient

    async def says(self, operation: Record) -> Receipt:
        """The identical bytes, again and again until a receipt is proven."""
        until_ms = Millis(time.time_ns() // 1_000_000 + HOUR_MS)
        data = sign(self.ledger.founding.chain, self.sender.key, self.sender.next_nonce(), until_ms, [operation])
        while True:
            try:
                return await self.ledger.send(data)
            except Unavailable:
                pass


CHANGE_S = READY_S + 4 * limits.CEREMONY_PHASE_MS / 1000
"""A change waits for new shares of the joint key, and each phase of that for whoever was killed amid it."""


@dataclass
class Seats:
    """Changes who has one, one change after the other."""

    machines: Machines
    voters: Sequence[Voter]
    """Of all members, the later one, too."""
    changed: list[str] = field(default_factory=list)
    """What has come about."""
    _seen: int = 0

    async def come_and_go(self, random: Random, is_over: Callable[[], bool]) -> None:
        """First the later member comes. Then somebody leaves or is suspended, and comes back with another key."""
        await self._admit(next(one for one in self.voters if one.name == LATER))
        have_left: set[str] = set()  # a member changes its own seats once a day
        while not is_over():
            who = random.choice(self.voters)
            leaves = random.random() < 0.5 and who.name not in have_left
            if leaves:
                have_left.add(who.name)
            await self._take_seat(who, leaves)
            async with self.machines.hands_on[who.name]:
                home = Home.load(self.machines.homes[who.name], {})
                await self.machines.restart(who.name, {}, partial(renew_consensus_key, home))
            await self._admit(who)

    async def _admit(self, who: Voter) -> None:
        card = read_text(Layout(self.machines.homes[who.name]).card)
        await self._agree(who, SeatsChange((), (CandidateValidator.of(card_from_json(card, who.name)),)))
        await self._until(who, has_seat=True)

    async def _take_seat(self, who: Voter, leaves: bool) -> None:
        """On its own wish, or on the others'."""
        change = SeatsChange(tuple(seat.id for seat in (await self._found()).seats_of(who.organisation)), ())
        if leaves:
            assert (await who.says(Propose(change))).code == Code.OK
        else:
            await self._agree(who, change)
        await self._until(who, has_seat=False)

    async def _agree(self, about: Voter, change: SeatsChange) -> None:
        """All others do."""
        found = await self._found()
        first, *others = [one for one in self.voters if one is not about and found.seats_of(one.organisation)]
        receipt = await first.says(Propose(change))
        assert receipt.code == Code.OK, f"{about.name}: {Code(receipt.code).name}"
        (number,) = [event.number for event in events_of(receipt.executed) if isinstance(event, ProposalMade)]
        for voter in others:
            await voter.says(CastVote(number, True))  # too late where enough have agreed

    async def _until(self, who: Voter, has_seat: bool) -> None:
        async def holds() -> bool:
            return bool((await self._found()).seats_of(who.organisation)) == has_seat

        await until(holds, f"{who.name} {'with' if has_seat else 'without'} a seat", CHANGE_S)
        self.changed.append(f"{who.name} has {'a' if has_seat else 'no'} seat")

    async def _found(self) -> Membership:
        """Never older than before: a node that is behind proves what was true once."""
        while True:
            with suppress(Unavailable):
                found = await membership(self.voters[0].ledger)
                if found.height >= self._seen:
                    self._seen = found.height
                    return found
            await trio.sleep(0.1)
