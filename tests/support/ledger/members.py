"""Members of a chain in memory who decide on its charter, by rules 2."""

from msgspec.structs import replace

from p2pledger.chain.epoch_config import EpochStart, NextEpochConfig
from p2pledger.chain.genesis import Card, Parameters, sign_card
from p2pledger.chain.new_member import CandidateValidator
from p2pledger.execution import epoch_configs, proposals
from p2pledger.execution.execute import execute_block
from p2pledger.execution.governance import CastVote, Propose, Ready
from p2pledger.execution.proposals import Change, Proposal, SeatsChange
from p2pledger.health.protocol_versions import KNOWN
from p2pledger.network.certificates import make_certificate
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import AccountKey, Epoch, Height, NodeId, ValidatorId
from tests.support.ledger.ledger import Ledger, founding_of, hash32, id16, key

NAMES = ("Berg", "Tal", "See", "Wald", "Feld", "Moor", "Heide")


def validator(name: str, number: int = 1) -> ValidatorId:
    """The consensus key of a member's founding seat, or of a later one."""
    return ValidatorId(key(_owner("validator", name, number)).public)


def newcomer(name: str, number: int = 1, node: int | None = None) -> CandidateValidator:
    """The card of a member for its seat of this number, with a node of its own or that of an earlier one."""
    node_key = key(_owner("node", name, number if node is None else node))
    card = Card(
        id16(name),
        name,
        "hospital",
        AccountKey(key(name).public),
        hash32(f"box of {name}"),
        validator(name, number),
        NodeId(node_key.public),
        make_certificate(node_key),
    )
    return CandidateValidator.of(sign_card(card, key(name)))


def removal(*names: str) -> SeatsChange:
    return SeatsChange(tuple(sorted(map(validator, names))), ())


def admission(*names: str) -> SeatsChange:
    return SeatsChange((), tuple(map(newcomer, names)))


def new_key(name: str, number: int = 2) -> SeatsChange:
    """Another machine in the place of a member's last one."""
    return SeatsChange((validator(name, number - 1),), (newcomer(name, number),))


class Members(Ledger):
    """They propose, vote, and are ready; every call is a block of its own."""

    def __init__(self, *names: str, parameters: Parameters | None = None, rules: int = 2) -> None:
        founding = founding_of(names, parameters) if rules == 2 else founding_of(names, parameters, rules)
        super().__init__(KNOWN[rules], founding)

    @property
    def present(self) -> NextEpochConfig:
        return epoch_configs.present(Height(self.height + 1), self.state)

    @property
    def adopted(self) -> NextEpochConfig | None:
        return epoch_configs.adopted(self.state)

    @property
    def newest(self) -> int:
        """The number of the last proposal."""
        return proposals.board_of(self.state).newest

    def proposal(self, number: int | None = None) -> Proposal:
        found = proposals.proposal_of(number or self.newest, self.state)
        assert found is not None
        return found

    def propose(self, name: str, change: Change) -> Code:
        return self.submit(key(name), Propose(change))

    def vote(self, name: str, number: int | None = None, agrees: bool = True) -> Code:
        return self.submit(key(name), CastVote(number or self.newest, agrees))

    def ready(self, name: str, seat: int = 1, number: int | None = None, node: int | None = None) -> Code:
        """What the node of a member's seat says; with the consensus key where that is new."""
        is_new = validator(name, seat) not in {one.id for one in self.present.validators}
        cosigners = [key(_owner("validator", name, seat))] if is_new else []
        speaker = key(_owner("node", name, seat if node is None else node))
        return self.submit(speaker, Ready(number or self.newest), cosigners=cosigners)

    def enter(self) -> None:
        """Let the epoch begin that was adopted, with an empty block."""
        adopted = self.adopted
        assert adopted is not None
        self.height = adopted.first - 1
        last = replace(self.header(), height=Height(self.height), epoch=Epoch(adopted.epoch - 1))
        last = replace(last, next_validators_hash=adopted.hash)
        opening = EpochStart(adopted.after(last), adopted.rules != self.present.rules)
        effects = execute_block(self.application, self.chain, self.header(), [], self.state, opening)
        self.state.apply(effects.writes, effects.memory)
        self.height += 1


def _owner(what: str, name: str, number: int) -> str:
    return f"{what} of {name}" if number == 1 else f"{what} {number} of {name}"
