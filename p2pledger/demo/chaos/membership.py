"""Change the validator set during a chaos run: members join, leave, are removed and return with a new key."""

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from random import Random

import trio

from p2pledger.chain.new_member import CandidateValidator
from p2pledger.chain.transaction import sign
from p2pledger.client.ledger import LedgerClient, Receipt
from p2pledger.client.members import Membership, membership
from p2pledger.demo.chaos.machines import LATER, Machines
from p2pledger.demo.chaos.waiting import READY_S, ChaosFailure, until
from p2pledger.demo.population import Sender
from p2pledger.execution.governance import CastVote, ProposalMade, Propose
from p2pledger.execution.proposals import SeatsChange
from p2pledger.home.files import read_text
from p2pledger.home.founding_files import card_from_json
from p2pledger.home.home import Home
from p2pledger.home.layout import Layout
from p2pledger.node.keys.key_erasure import renew_consensus_key
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import Code, Unavailable
from p2pledger.primitives.ids import Millis
from p2pledger.wallet.consents import events_of

HOUR_MS = 3_600_000


@dataclass
class Voter:
    """A member's account, with which it proposes and votes."""

    name: str
    organisation: bytes
    sender: Sender
    ledger: LedgerClient

    async def send(self, operation: Record) -> Receipt:
        """Sign an operation, and send the same bytes until there is a proven receipt."""
        until_ms = Millis(time.time_ns() // 1_000_000 + HOUR_MS)
        data = sign(self.ledger.founding.chain, self.sender.key, self.sender.next_nonce(), until_ms, [operation])
        while True:
            try:
                return await self.ledger.send(data)
            except Unavailable:
                pass


CHANGE_S = READY_S + 4 * limits.CEREMONY_PHASE_MS / 1000
"""The time limit for one change. It waits for new key shares, and each phase of that may wait for a killed node."""


@dataclass
class MembershipChanges:
    """The changes to the validator set, which are made one after another."""

    machines: Machines
    voters: Sequence[Voter]
    """All members, including the one that joins later."""
    changed: list[str] = field(default_factory=list)
    """A description of each completed change."""
    _seen: int = 0

    async def run(self, random: Random, is_over: Callable[[], bool]) -> None:
        """Admit the new member. Then, until the run is over, remove a random member and admit it with a new key."""
        await self._admit(next(one for one in self.voters if one.name == LATER))
        have_left: set[str] = set()  # A member may change its own validators only once a day.
        while not is_over():
            who = random.choice(self.voters)
            leaves = random.random() < 0.5 and who.name not in have_left
            if leaves:
                have_left.add(who.name)
            await self._take_seat(who, leaves)
            async with self.machines.locks[who.name]:
                home = Home.load(self.machines.homes[who.name], {})
                await self.machines.restart(who.name, {}, partial(renew_consensus_key, home))
            await self._admit(who)

    async def _admit(self, who: Voter) -> None:
        card = read_text(Layout(self.machines.homes[who.name]).card)
        await self._agree(who, SeatsChange((), (CandidateValidator.of(card_from_json(card, who.name)),)))
        await self._until(who, has_seat=True)

    async def _take_seat(self, who: Voter, leaves: bool) -> None:
        """Remove a member's validator, at its own request if `leaves`, or else by the others' vote."""
        change = SeatsChange(tuple(seat.id for seat in (await self._found()).seats_of(who.organisation)), ())
        if leaves:
            await _propose(who, change)
        else:
            await self._agree(who, change)
        await self._until(who, has_seat=False)

    async def _agree(self, about: Voter, change: SeatsChange) -> None:
        """Have all other members propose and vote for a change."""
        found = await self._found()
        first, *others = [one for one in self.voters if one is not about and found.seats_of(one.organisation)]
        receipt = await _propose(first, change)
        (number,) = [event.number for event in events_of(receipt.executed) if isinstance(event, ProposalMade)]
        for voter in others:
            await voter.send(CastVote(number, True))  # This is refused if enough have agreed already.

    async def _until(self, who: Voter, has_seat: bool) -> None:
        async def holds() -> bool:
            return bool((await self._found()).seats_of(who.organisation)) == has_seat

        await until(holds, f"{who.name} to {'join' if has_seat else 'leave'} the validators", CHANGE_S)
        self.changed.append(f"{who.name} {'joined' if has_seat else 'left'}")

    async def _found(self) -> Membership:
        """Fetch the validator set, ignoring nodes that are behind and so prove an older one than we have seen."""
        while True:
            with suppress(Unavailable):
                found = await membership(self.voters[0].ledger)
                if found.height >= self._seen:
                    self._seen = found.height
                    return found
            await trio.sleep(0.1)


async def _propose(voter: Voter, change: SeatsChange) -> Receipt:
    receipt = await voter.send(Propose(change))
    if receipt.code != Code.OK:
        raise ChaosFailure(f"the proposal of {voter.name} was refused with {Code(receipt.code).name}")
    return receipt
