"""Four members become seven, and four again, while patients register; everything follows a seed (F-70).

python -m tests.simulation.changing SEED
"""

import sys
import tempfile
from pathlib import Path
from typing import cast

import structlog
import trio

from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.chain.new_member import CandidateValidator
from p2pledger.chain.validators import quorum
from p2pledger.client.members import membership
from p2pledger.execution.contract import Application
from p2pledger.execution.governance import CastVote, Periods, ProposalMade, Propose
from p2pledger.execution.proposals import Change, SeatsChange
from p2pledger.health.protocol_versions import KNOWN, two
from p2pledger.home.founding_files import card_from_json
from p2pledger.home.home import Home
from p2pledger.node.genesis.ceremony import init_member, install_genesis
from p2pledger.sim.consortium import WALL_START_MS
from p2pledger.wallet.consents import events_of
from tests.simulation.homes import NAMES, Running, World

NEWCOMERS = ("Hill", "Dale", "Moor")
PERIODS = Periods(notice_ms=1_000)
CHANGE_S_MAX = 600.0
"""Also where new shares of the joint key wait for a dead member first."""


class Members:
    """Who has a seat, by the homes that speak for them."""

    def __init__(self, world: World, running: Running) -> None:
        self.world, self.running = world, running
        self.seated = list(running.homes)
        self.dead: set[str] = set()
        self.charter: NextEpochConfig | None = None
        """Of the newest epoch that was proven."""

    async def decide(self, change: Change, *voters: Home) -> None:
        """The first one proposes; return once the next epoch has begun."""
        epoch = 1 if self.charter is None else self.charter.epoch + 1
        first, *others = voters
        async with self.running.ledger(first.office().account) as ledger:
            receipt = await ledger.submit(Propose(change))
        made = next(event for event in events_of(receipt.executed) if isinstance(event, ProposalMade))
        for home in others:
            async with self.running.ledger(home.office().account) as ledger:
                await ledger.submit(CastVote(made.number, agrees=True))
        with trio.fail_after(CHANGE_S_MAX):
            while self.charter is None or self.charter.epoch < epoch:
                await trio.sleep(1)
                async with self.running.ledger(self.seated[0].office().account) as ledger:
                    self.charter = (await membership(ledger)).present

    async def admit(self, *names: str) -> None:
        homes = []
        for name in names:
            root = self.world.folder / name.lower()
            init_member(root, name, "hospital")
            install_genesis(root, self.seated[0].founding.signed, joins=True)
            homes.append(self.world.home(name))
            await self.running.start(homes[-1])
        cards = (card_from_json(home.layout.card.read_text(), "card.json") for home in homes)
        await self.decide(SeatsChange((), tuple(map(CandidateValidator.of, cards))), *self.seated[:3])
        self.seated += homes

    async def remove(self, home: Home) -> None:
        """By as many of the others as it takes."""
        voters = [one for one in self.seated if one is not home and one.card.name not in self.dead]
        await self.decide(SeatsChange((home.validator,), ()), *voters[: quorum(len(self.seated))])
        self.seated.remove(home)

    async def primary(self) -> Home:
        async with self.running.ledger(self.seated[0].office().account) as ledger:
            name = (await ledger.status()).primary
        return next(home for home in self.seated if home.card.name == name)


async def story(world: World, running: Running) -> str:
    """Raises what fails; who was told that he is registered must be known in the end."""

    async def patients(home: Home, first: int) -> None:
        number = first
        while True:
            world.promised.append(await running.register(home, number))
            number += 1
            await trio.sleep(0.2)

    members = Members(world, running)
    async with trio.open_nursery() as nursery:
        for place, home in enumerate(running.homes[:2]):
            nursery.start_soon(patients, home, 1 + 10_000 * place)
        await members.admit(*NEWCOMERS)
        assert members.charter is not None and len(members.charter.validators) == 7
        dead = world.chance.choice(members.seated[1:])
        running.scopes[dead.card.name].cancel()
        members.dead.add(dead.card.name)
        await members.remove(dead)
        await members.remove(await members.primary())
        await members.remove(members.seated[-1])
        nursery.cancel_scope.cancel()
    assert {seat.node for seat in members.charter.validators} == {home.node for home in members.seated}
    for persona in world.promised:
        async with running.ledger(persona.signing) as ledger:
            assert (await ledger.standing()).identity == persona.did
    return f"{len(world.promised)} promises kept through {members.charter.epoch} epochs; {dead.card.name} had died"


def run_seed(seed: int, folder: Path) -> str:
    cast("dict[int, Application]", KNOWN)[2] = two.rules_with(PERIODS)
    world = World(seed, folder)
    homes = [world.home(name) for name in NAMES]
    return world.live(homes, WALL_START_MS, lambda running: story(world, running))


def main() -> None:
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(50))
    with tempfile.TemporaryDirectory(prefix="changing-") as folder:
        print(run_seed(int(sys.argv[1]), Path(folder)))


if __name__ == "__main__":
    main()
