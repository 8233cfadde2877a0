"""What all nodes agree on for the length of an epoch: who votes, by which rules, under which parameters."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated

from msgspec import Meta

from p2pledger.chain.block import Header
from p2pledger.chain.genesis import Founding, Parameters
from p2pledger.chain.validators import Validator, ValidatorSet
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import Domain, tagged_hash
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import BlockHash, Epoch, Height, NodeId, ValidatorId


@dataclass(frozen=True, slots=True)
class Charter:
    """Of one epoch. Its headers carry the number of its rules, and the hashes of its validators and parameters."""

    epoch: Epoch
    boundary: Header
    """The block before the epoch's first: the last one of the epoch before, or the genesis."""
    rules: int
    validators: ValidatorSet
    parameters: Parameters

    @property
    def base(self) -> tuple[Height, BlockHash]:
        """On what its first block stands."""
        return (self.boundary.height, self.boundary.hash)


class NextCharter(Record, frozen=True):
    """What an epoch's last block says of the epoch after it, by its hash. It was decided before that block was made."""

    rules: int
    """Before all else: later rules may give the rest another shape."""
    epoch: Epoch
    first: Height
    validators: Annotated[tuple[Validator, ...], Meta(max_length=limits.VALIDATORS_MAX)]
    parameters: Parameters

    @property
    def hash(self) -> bytes:
        """What the last block has as `next_validators_hash`."""
        return tagged_hash(Domain.CHARTER, encode(self))

    def after(self, last: Header) -> Charter:
        """The charter, now that the last block of the epoch before is known; raises InvalidInput."""
        if last.next_validators_hash != self.hash:
            raise InvalidInput(f"block {last.height} does not name this charter")
        if (self.epoch, self.first) != (last.epoch + 1, last.height + 1):
            raise InvalidInput(f"epoch {self.epoch} from height {self.first} does not follow block {last.height}")
        return Charter(self.epoch, last, self.rules, ValidatorSet.of(self.validators), self.parameters)


@dataclass(frozen=True, slots=True)
class Opening:
    """The first block of an epoch writes down what holds from now on, before anything else."""

    charter: Charter
    has_new_rules: bool


def first_charter(founding: Founding) -> Charter:
    """That of epoch 0, which follows from the genesis."""
    return Charter(Epoch(0), founding.header, founding.genesis.version, founding.validators, founding.parameters)


def adopted(told: Mapping[NodeId, int], validators: ValidatorSet) -> int | None:
    """The newest rules that the chain has for sure: more validators' nodes name them, or newer ones, than may lie."""
    numbers = sorted((told[member.node] for member in validators.members if member.node in told), reverse=True)
    return numbers[validators.f] if len(numbers) > validators.f else None


class Charters:
    """Those of one chain, as far as they are known here."""

    def __init__(self, founding: Founding, later: Sequence[Charter] = ()) -> None:
        self.founding = founding
        self.chain = founding.chain
        self.names: dict[NodeId, str] = dict(founding.names)
        """Whose node is whose: the founders', and those that were let in later."""
        self._known = (first_charter(founding), *later)
        assert [charter.epoch for charter in self._known] == list(range(len(self._known)))

    def name(self, node: NodeId) -> str:
        """Whose node this is; its id where that is not known yet."""
        return self.names.get(node) or node.hex()

    def name_of(self, validator: ValidatorId) -> str:
        """Who has or had this seat; its id for a stranger."""
        for charter in reversed(self._known):
            if validator in charter.validators:
                return self.name(charter.validators.node_of(validator))
        return validator.hex()

    @property
    def seats(self) -> tuple[Validator, ...]:
        """Of everybody who ever voted: whoever left has shares until others have them."""
        return tuple(dict.fromkeys(seat for charter in self._known for seat in charter.validators.members))

    def add(self, charter: Charter) -> None:
        """Know the charter after the newest."""
        assert charter.epoch == len(self._known), f"epoch {charter.epoch} after {len(self._known) - 1}"
        self._known = (*self._known, charter)  # at once: other threads read meanwhile

    def of(self, epoch: Epoch) -> Charter:
        """The charter of this epoch; raises InvalidInput where it is not known."""
        charter = self.upto(epoch)
        if charter.epoch != epoch:
            raise InvalidInput(f"epoch {epoch} is not known here, the newest is {charter.epoch}")
        return charter

    @property
    def newest(self) -> Charter:
        """The last one that is known."""
        return self._known[-1]

    def end_of(self, epoch: Epoch) -> Header | None:
        """The last block of an epoch; None where the charter after it is not known."""
        return self._known[epoch + 1].boundary if epoch + 1 < len(self._known) else None

    def at(self, height: Height) -> Charter:
        """The charter of the epoch that this height is in, as far as it is known."""
        for charter in reversed(self._known):  # mostly the newest: admission asks for each transaction
            if charter.boundary.height < height:
                return charter
        raise AssertionError(f"height {height} is in no epoch")

    def opening(self, height: Height) -> "Opening | None":
        """What begins with the block of this height; None for all but an epoch's first, and for that of epoch 0."""
        charter = self.at(height)
        if charter.epoch == 0 or charter.boundary.height + 1 != height:
            return None
        return Opening(charter, charter.rules != self.of(Epoch(charter.epoch - 1)).rules)

    def upto(self, epoch: Epoch) -> Charter:
        """The newest charter that is known of this epoch and those before it."""
        return self._known[min(epoch, len(self._known) - 1)]
