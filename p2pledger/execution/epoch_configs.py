"""Epoch configurations in the state: the current one, the one adopted last, and every past validator's tenure.

A configuration adopted at height x takes effect at x + 2W + 1 (P17). Nothing else is adopted in between.
"""

from collections.abc import Mapping

from p2pledger.chain.epoch_config import EpochConfig, NextEpochConfig, first_epoch_config
from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.chain.validators import Validator
from p2pledger.execution import keys
from p2pledger.moved import names_of
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.ids import Bytes16, Epoch, Height, ValidatorId
from p2pledger.state.memory import remembered
from p2pledger.state.view import StateView, Writes


class ValidatorTenure(Record, frozen=True, tag=1):
    """The epochs in which a consensus key was a validator. A key is never reused, because old copies may be
    anywhere.
    """

    organisation: Bytes16
    since: Epoch
    until: Epoch | None = None
    """The first epoch in which the key was no longer a validator, or None if it still is one."""


def founding_writes(founding: VerifiedGenesis) -> Writes:
    """Return the writes that store the configuration of epoch 0."""
    return introduced(first_epoch_config(founding), {})


def is_news(charter: EpochConfig, state: StateView) -> bool:
    """Tell whether the state lacks this epoch configuration, because it was not adopted through governance."""
    last = adopted(state)
    return last is None or last.epoch != charter.epoch


def introduced(charter: EpochConfig, since: Mapping[ValidatorId, Epoch]) -> Writes:
    """Return the writes that store an epoch configuration which was not adopted through the governance contracts.

    `since` gives the first epoch of each validator that continues from before.
    """
    first = Height(charter.boundary.height + 1)
    present = NextEpochConfig(charter.rules, charter.epoch, first, charter.validators.members, charter.parameters)
    sat = {
        keys.sat(seat.id): encode(ValidatorTenure(seat.organisation, since.get(seat.id, charter.epoch)))
        for seat in present.validators
    }
    return {keys.CHARTER: encode(present), **sat}


@remembered
def _charter(key: bytes, state: StateView) -> NextEpochConfig | None:
    data = state.get(key)
    return None if data is None else decode_epoch_config(data)


def decode_epoch_config(data: bytes) -> NextEpochConfig:
    """Decode an epoch configuration from the state value at `keys.CHARTER` or `keys.ADOPTED`."""
    return decode(NextEpochConfig, data, limits.STATE_VALUE_BYTES_MAX)


def adopted(state: StateView) -> NextEpochConfig | None:
    """Return the epoch configuration that the members adopted most recently, if any."""
    return _charter(keys.ADOPTED, state)


def present(height: Height, state: StateView) -> NextEpochConfig:
    """Return the epoch configuration that applies to the block at this height."""
    last = adopted(state)
    if last is not None and last.first <= height:
        return last
    charter = _charter(keys.CHARTER, state)
    assert charter is not None, "a chain with these contracts always has its epoch configuration in the state"
    return charter


def adoption_writes(charter: NextEpochConfig, before: NextEpochConfig, state: StateView) -> dict[bytes, bytes | None]:
    """Return the writes that make `charter` the epoch configuration that follows the current one, `before`."""
    writes: dict[bytes, bytes | None] = {keys.CHARTER: encode(before), keys.ADOPTED: encode(charter)}
    stays, was = set(charter.validators), set(before.validators)
    for seat in before.validators:
        if seat not in stays:
            known = sat(seat.id, state)
            assert known is not None, "every current validator has a tenure record"
            writes[keys.sat(seat.id)] = encode(ValidatorTenure(known.organisation, known.since, charter.epoch))
    for seat in charter.validators:
        if seat not in was:
            writes[keys.sat(seat.id)] = encode(ValidatorTenure(seat.organisation, charter.epoch))
    return writes


def sat(validator: ValidatorId, state: StateView) -> ValidatorTenure | None:
    """Return the epochs in which a consensus key was a validator, or None if it never was."""
    data = state.get(keys.sat(validator))
    return None if data is None else decode(ValidatorTenure, data, 64)


def came(organisation: Bytes16, epoch: Epoch, state: StateView) -> list[ValidatorId]:
    """Return an organisation's consensus keys that became validators in this epoch, in ascending order."""
    found = ((key, decode(ValidatorTenure, data, 64)) for key, data in state.scan(keys.SAT))
    return [ValidatorId(key[1:]) for key, sat in found if (sat.organisation, sat.since) == (organisation, epoch)]


def validator_in_epoch(validator: ValidatorId, charter: NextEpochConfig) -> Validator | None:
    """Return a validator's entry in an epoch configuration, or None if it is not a validator in that epoch."""
    return next((seat for seat in charter.validators if seat.id == validator), None)


__getattr__ = names_of(__name__)
