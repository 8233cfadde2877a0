"""Who learns from others how a chain went on: its members by passages (P18), its first new rules by signatures (A1).

Beside what is true there are the keys of everybody who has left, and people who skip, swap and repeat.
"""

from collections import Counter
from random import Random

from msgspec.structs import replace

from p2pledger.chain.epoch_config import EpochConfig, EpochConfigs
from p2pledger.chain.validators import ValidatorSet
from p2pledger.consensus.epoch_change import EpochChangeProof, RivalPassage, follow
from p2pledger.primitives.errors import Code, ProofError
from p2pledger.primitives.ids import Epoch
from tests.generated.ledger_parts.voices import require
from tests.releases.protocol_versions.test_adoption import Chain
from tests.support.health.world import BERG, SEE, TAL, WALD
from tests.support.ledger.epochs import FIRST, FOUNDERS, FOUNDING, MIXED, NEWCOMERS, passage

STEPS = 8
SETS = (FOUNDERS, NEWCOMERS, MIXED)
ORGANISATIONS = {"Berg": BERG, "Tal": TAL, "See": SEE, "Wald": WALD}


def run_seed(seed: int, n: int) -> Counter[str]:
    """One reader, and one adoption; what was shown. Raises InvariantBroken. There are always four members."""
    random = Random(f"successions {seed} {n}")
    shown: Counter[str] = Counter()
    _read(random, shown)
    _adopt(random, shown)
    return shown


def _read(random: Random, shown: Counter[str]) -> None:
    charters, known = EpochConfigs(FOUNDING), [FIRST]
    for _ in range(STEPS):
        kind = random.choice(["next", "next", "known", "rival", "skipped", "usurped"])
        offered, wanted = _offer(random, kind, known)
        try:
            follow([offered], charters)
            told = "believed"
        except RivalPassage:
            told = "a fork"
        except ProofError:
            told = "refused"
        if kind == "next":
            known.append(offered.charter.after(offered.last))
        require(told == wanted, "P18", f"a passage that is {kind} is {told}, not {wanted}")
        is_same = [charters.upto(Epoch(epoch)) for epoch in range(len(known) + 1)] == [*known, known[-1]]
        require(is_same, "P18", f"after a passage that is {kind} other charters are known")
        shown[kind] += 1


def _offer(random: Random, kind: str, known: list[EpochConfig]) -> tuple[EpochChangeProof, str]:
    """A passage, and what an honest reader says to it."""
    members = random.choice(SETS)
    match kind:
        case "known" | "rival" if len(known) > 1:
            place = random.randrange(len(known) - 1)
            true = known[place + 1].validators
            told = true if kind == "known" else random.choice([one for one in SETS if one != true])
            return passage(known[place], told), "believed" if kind == "known" else "a fork"
        case "skipped":
            ahead = passage(known[-1], members)
            return passage(ahead.charter.after(ahead.last), random.choice(SETS)), "refused"
        case "next":
            return passage(known[-1], members), "believed"
        case _:
            return _usurped(
                passage(known[-1], members), random.choice([one for one in SETS if one != members])
            ), "refused"


def _usurped(true: EpochChangeProof, members: ValidatorSet) -> EpochChangeProof:
    """With others in the place of those whom the last block names."""
    return replace(true, charter=replace(true.charter, validators=members.members))


def _adopt(random: Random, shown: Counter[str]) -> None:
    chain = Chain()
    signed: set[str] = set()
    for _ in range(STEPS // 2):
        organisations = random.sample(sorted(ORGANISATIONS), random.randint(2, 4))
        nodes = random.sample(sorted(ORGANISATIONS), random.randint(1, 2))
        if chain.asks([ORGANISATIONS[name] for name in organisations], nodes) == Code.OK:
            signed.update(nodes)
        is_adopted = chain.first is not None
        require(
            is_adopted == (len(signed) >= 3), "A1", f"rules 2 are adopted: {is_adopted}, signed by {sorted(signed)}"
        )
        shown["adopted" if is_adopted else "not adopted"] += 1
