"""A chain of whole nodes loses its quorum at some moment, and is founded again (L1 to L5); everything follows a seed.

python -m tests.simulation.refounded SEED
"""

import shutil
import sys
import tempfile
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

import structlog
import trio

from p2pledger.chain.continuation import NextGenesis, SignedNextGenesis
from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.chain.genesis import VerifiedGenesis, encode, parse_genesis
from p2pledger.consensus.chain_recovery import rival_tip, voters_of
from p2pledger.home.home import Home
from p2pledger.node.chain_recovery import new_chain
from p2pledger.node.chain_recovery.closing_statement import ClosingStatementFile, close
from p2pledger.node.genesis.ceremony import combine_signatures, init_member
from p2pledger.primitives.errors import InvalidInput
from p2pledger.sim.consortium import WALL_START_MS
from p2pledger.wallet.chain_recovery import check_known, check_offer
from tests.simulation.homes import NAMES, Running, World

DAY_MS = 86_400_000


def until_they_burn(world: World, burnt: Sequence[str]) -> Callable[[Running], Awaitable[None]]:
    """Patients register without end, until two of four nodes are gone at once."""

    async def story(running: Running) -> None:
        async def patients(home: Home, first: int) -> None:
            for number in range(first, first + 100):
                world.promised.append(await running.register(home, number))

        async with trio.open_nursery() as nursery:
            for place, home in enumerate(running.homes):
                nursery.start_soon(patients, home, 1 + 100 * place)
            while len(world.promised) < 4:
                await trio.sleep(0.1)
            await trio.sleep(world.chance.uniform(0, 1))
            for name in burnt:
                running.scopes[name].cancel()
            await trio.sleep(world.chance.uniform(0, 2))
            nursery.cancel_scope.cancel()

    return story


def refound(world: World, left: Sequence[Home], new: Sequence[str], begins_ms: int) -> tuple[NextGenesis, list[Home]]:
    """Those who are left, and new members in the place of the others, as the manual says."""
    papers = [close(home) for home in left]
    highest = max(zip(papers, left, strict=True), key=lambda one: one[0].certificate.rank)[1]
    cards = [new_chain.member_card(home) for home in left]
    cards += [init_member(world.folder / name.lower(), name, "hospital") for name in new]
    names = [*(home.card.name for home in left), *new]
    made = new_chain.prepare(highest, papers, cards, f"Again with {names[0]}", begins_ms)
    file = world.folder / f"inheritance of {names[0]}"
    made.write_inheritance(file)
    roots = [world.folder / name.lower() for name in names]
    signatures = [new_chain.sign(root, made.genesis, file, WALL_START_MS) for root in roots]
    signed = parse_genesis(encode(combine_signatures(made.genesis, signatures)))
    assert isinstance(signed, SignedNextGenesis)
    for root in roots:
        new_chain.install(root, signed, file, begins_ms)
    return made.genesis, [world.home(name, names) for name in names]


def is_offered(genesis: NextGenesis, old: VerifiedGenesis, organisation: bytes) -> bool:
    """Whether a wallet that is known at this organisation may follow."""
    try:
        check_offer(genesis, EpochConfigs(old), organisation)
    except InvalidInput:
        return False
    return True


async def all_is_kept(world: World, genesis: NextGenesis, running: Running) -> int:
    """Whoever was told that he is registered still is, and life goes on; the height."""
    for persona in world.promised:
        async with running.ledger(persona.signing) as ledger:
            await check_known(ledger, genesis.cards[0])
    await running.register(running.homes[0], 999)
    async with running.ledger(running.homes[0].office().account) as ledger:
        return int((await ledger.status()).height)


def goes_on_in_secret(world: World, copies: Path, burnt: Sequence[str], liar: str) -> ClosingStatementFile:
    """Those who were not dead, with one who has closed and votes on by a copy of its home; what they can show."""
    homes = [world.home(name, NAMES, copies) for name in (*burnt, liar)]

    async def story(running: Running) -> None:
        await running.register(homes[0], 998)
        await trio.sleep(2)

    world.live(homes, WALL_START_MS + DAY_MS, story)
    return close(homes[0])


def run_seed(seed: int, folder: Path) -> str:
    """What happened; raises AssertionError, and what a member's administrator would see."""
    world = World(seed, folder)
    burnt, copies = world.chance.sample(NAMES, 2), folder / "copies"
    left = [name for name in NAMES if name not in burnt]
    homes = {name: world.home(name) for name in NAMES}
    world.live(list(homes.values()), WALL_START_MS, until_they_burn(world, burnt))
    for name in NAMES:
        shutil.copytree(folder / name.lower(), copies / name.lower())

    begins_ms = WALL_START_MS + 14 * DAY_MS
    old = homes[left[0]].founding
    genesis, members = refound(world, [homes[name] for name in left], ["Hill", "Dale"], begins_ms)
    height = world.live(members, begins_ms, lambda running: all_is_kept(world, genesis, running))
    assert height > genesis.continues.tip.height, "heights go on"

    rival, _ = refound(world, [homes[name] for name in burnt], ["Moor", "Heath"], begins_ms)
    for name, home in homes.items():
        organisation = home.card.organisation
        followed = [is_offered(one, old, organisation) for one in (genesis, rival)]
        assert followed == [name in left, name in burnt], f"{name}'s patients follow {name} and nobody else"

    paper = goes_on_in_secret(world, copies, burnt, left[0])
    voters = voters_of(genesis.continues, paper.closing.epoch)
    shown = rival_tip(genesis.continues, paper.certificate, voters)
    assert shown is not None and shown.liars == (homes[left[0]].validator,), "the new chain is void, and all see why"
    return f"{len(world.promised)} promises kept, {genesis.continues.tip.height} {height} {shown.height}"


def main() -> None:
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(50))
    with tempfile.TemporaryDirectory(prefix="refounded-") as folder:
        print(run_seed(int(sys.argv[1]), Path(folder)))


if __name__ == "__main__":
    main()
