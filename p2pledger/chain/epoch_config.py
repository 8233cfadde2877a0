"""Epoch configurations: the validator set, protocol version and parameters that are fixed for one epoch."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated

from msgspec import Meta

from p2pledger.chain.block import Header
from p2pledger.chain.genesis import AnyParameters, Parameters, VerifiedGenesis
from p2pledger.chain.validators import Validator, ValidatorSet
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import Domain, tagged_hash
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import BlockHash, Epoch, Height, NodeId, ValidatorId


@dataclass(frozen=True, slots=True)
class EpochConfig:
    """One epoch's configuration. The epoch's headers carry its protocol version and hashes of the rest."""

    epoch: Epoch
    boundary: Header
    """The block before the epoch's first: the last block of the previous epoch, or the genesis."""
    rules: int
    validators: ValidatorSet
    parameters: Parameters

    @property
    def base(self) -> tuple[Height, BlockHash]:
        """The height and hash of the block on which the epoch's first block builds."""
        return (self.boundary.height, self.boundary.hash)


class NextEpochConfig(Record, frozen=True):
    """The next epoch's configuration, which the members adopt in advance. An epoch's last block contains its hash."""

    rules: int
    """The protocol version. It comes first because a later version may change the other fields."""
    epoch: Epoch
    first: Height
    validators: Annotated[tuple[Validator, ...], Meta(max_length=limits.VALIDATORS_MAX)]
    parameters: AnyParameters

    @property
    def hash(self) -> bytes:
        """The value of `next_validators_hash` in the previous epoch's last block."""
        return tagged_hash(Domain.CHARTER, encode(self))

    def after(self, last: Header) -> EpochConfig:
        """Return the full `EpochConfig`, given the previous epoch's last block.

        Raise InvalidInput if that block does not commit to this configuration, or does not directly precede it.
        """
        if last.next_validators_hash != self.hash:
            raise InvalidInput(f"block {last.height} does not name this epoch configuration")
        if (self.epoch, self.first) != (last.epoch + 1, last.height + 1):
            raise InvalidInput(f"epoch {self.epoch} from height {self.first} does not follow block {last.height}")
        return EpochConfig(self.epoch, last, self.rules, ValidatorSet.of(self.validators), self.parameters)


@dataclass(frozen=True, slots=True)
class EpochStart:
    """The start of an epoch. Its first block writes the new configuration to the state before running transactions."""

    charter: EpochConfig
    has_new_rules: bool


def first_epoch_config(founding: VerifiedGenesis) -> EpochConfig:
    """Return the configuration of epoch 0, which follows from the genesis."""
    return EpochConfig(Epoch(0), founding.header, founding.genesis.version, founding.validators, founding.parameters)


def adopted(told: Mapping[NodeId, int], validators: ValidatorSet) -> int | None:
    """Return the newest protocol version that the chain has certainly adopted, or None if too few nodes report one.

    That is the highest version that more than f validators report or exceed, so at least one of them is honest.
    """
    numbers = sorted((told[member.node] for member in validators.members if member.node in told), reverse=True)
    return numbers[validators.f] if len(numbers) > validators.f else None


class EpochConfigs:
    """The known epoch configurations of one chain."""

    def __init__(self, founding: VerifiedGenesis, later: Sequence[EpochConfig] = ()) -> None:
        self.founding = founding
        self.chain = founding.chain
        self.names: dict[NodeId, str] = dict(founding.names)
        """The member name for each node, both of the founders and of those admitted later."""
        self._known = (first_epoch_config(founding), *later)
        assert [charter.epoch for charter in self._known] == list(range(len(self._known)))

    def name(self, node: NodeId) -> str:
        """Return the name of the member that runs a node, or the node's id if the name is not known yet."""
        return self.names.get(node) or node.hex()

    def name_of(self, validator: ValidatorId) -> str:
        """Return the name of the member that runs or ran a validator, or the id of an unknown validator."""
        for charter in reversed(self._known):
            if validator in charter.validators:
                return self.name(charter.validators.node_of(validator))
        return validator.hex()

    @property
    def known(self) -> tuple[EpochConfig, ...]:
        """The configurations of all known epochs, oldest first."""
        return self._known

    @property
    def seats(self) -> tuple[Validator, ...]:
        """The validators of all known epochs. A former validator keeps its key shares until they are reshared."""
        return tuple(dict.fromkeys(seat for charter in self._known for seat in charter.validators.members))

    def add(self, charter: EpochConfig) -> None:
        """Add the configuration of the epoch after the newest known one."""
        assert charter.epoch == len(self._known), f"epoch {charter.epoch} after {len(self._known) - 1}"
        self._known = (*self._known, charter)  # Replace it atomically, because other threads read it.

    def of(self, epoch: Epoch) -> EpochConfig:
        """Return an epoch's configuration. Raise InvalidInput if it is not known."""
        charter = self.upto(epoch)
        if charter.epoch != epoch:
            raise InvalidInput(f"epoch {epoch} is not known here, the newest is {charter.epoch}")
        return charter

    @property
    def newest(self) -> EpochConfig:
        """The newest known configuration."""
        return self._known[-1]

    def end_of(self, epoch: Epoch) -> Header | None:
        """Return the last block of an epoch, or None if the next epoch is not known."""
        return self._known[epoch + 1].boundary if epoch + 1 < len(self._known) else None

    def at(self, height: Height) -> EpochConfig:
        """Return the configuration of the known epoch that contains a height."""
        for charter in reversed(self._known):  # Newest first: admission asks for every transaction.
            if charter.boundary.height < height:
                return charter
        raise AssertionError(f"height {height} is in no epoch")

    def opening(self, height: Height) -> "EpochStart | None":
        """Return the start of the epoch whose first block has this height. Return None for other blocks and epoch 0."""
        charter = self.at(height)
        if charter.epoch == 0 or charter.boundary.height + 1 != height:
            return None
        return EpochStart(charter, charter.rules != self.of(Epoch(charter.epoch - 1)).rules)

    def upto(self, epoch: Epoch) -> EpochConfig:
        """Return an epoch's configuration, or the newest known configuration if that epoch is not known yet."""
        return self._known[min(epoch, len(self._known) - 1)]
