"""Which charters the state knows: the present one, the one that the members have adopted last, and who has ever sat.

What is adopted at height x holds from x + 2W + 1 on (P17). Until then nothing else is.
"""

from collections.abc import Mapping

from p2pledger.chain.epoch_config import Charter, NextCharter, first_charter
from p2pledger.chain.genesis import Founding
from p2pledger.chain.validators import Validator
from p2pledger.execution import keys
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.ids import Bytes16, Epoch, Height, ValidatorId
from p2pledger.state.memory import remembered
from p2pledger.state.view import StateView, Writes


class Sat(Record, frozen=True, tag=1):
    """A consensus key that has or had a seat; it gets no other one, because copies of old keys may be anywhere."""

    organisation: Bytes16
    since: Epoch
    until: Epoch | None = None
    """The first epoch without it."""


def founding_writes(founding: Founding) -> Writes:
    """The charter of epoch 0."""
    return introduced(first_charter(founding), {})


def is_news(charter: Charter, state: StateView) -> bool:
    """Whether other rules than these contracts have led to it, so that the state does not know it."""
    last = adopted(state)
    return last is None or last.epoch != charter.epoch


def introduced(charter: Charter, since: Mapping[ValidatorId, Epoch]) -> Writes:
    """A charter that the state does not know, with who sits since an earlier epoch."""
    first = Height(charter.boundary.height + 1)
    present = NextCharter(charter.rules, charter.epoch, first, charter.validators.members, charter.parameters)
    sat = {
        keys.sat(seat.id): encode(Sat(seat.organisation, since.get(seat.id, charter.epoch)))
        for seat in present.validators
    }
    return {keys.CHARTER: encode(present), **sat}


@remembered
def _charter(key: bytes, state: StateView) -> NextCharter | None:
    data = state.get(key)
    return None if data is None else decode_charter(data)


def decode_charter(data: bytes) -> NextCharter:
    """The state value under `keys.CHARTER` and `keys.ADOPTED`."""
    return decode(NextCharter, data, limits.STATE_VALUE_BYTES_MAX)


def adopted(state: StateView) -> NextCharter | None:
    """What the members have adopted last."""
    return _charter(keys.ADOPTED, state)


def present(height: Height, state: StateView) -> NextCharter:
    """The charter by which the block of this height is made."""
    last = adopted(state)
    if last is not None and last.first <= height:
        return last
    charter = _charter(keys.CHARTER, state)
    assert charter is not None, "whatever has these contracts has written its charter first"
    return charter


def adoption_writes(charter: NextCharter, before: NextCharter, state: StateView) -> dict[bytes, bytes | None]:
    """That `charter` follows the present one."""
    writes: dict[bytes, bytes | None] = {keys.CHARTER: encode(before), keys.ADOPTED: encode(charter)}
    stays, was = set(charter.validators), set(before.validators)
    for seat in before.validators:
        if seat not in stays:
            known = sat(seat.id, state)
            assert known is not None, "who has a seat has sat"
            writes[keys.sat(seat.id)] = encode(Sat(known.organisation, known.since, charter.epoch))
    for seat in charter.validators:
        if seat not in was:
            writes[keys.sat(seat.id)] = encode(Sat(seat.organisation, charter.epoch))
    return writes


def sat(validator: ValidatorId, state: StateView) -> Sat | None:
    """Since when, and until when, a consensus key has had a seat; None: never."""
    data = state.get(keys.sat(validator))
    return None if data is None else decode(Sat, data, 64)


def came(organisation: Bytes16, epoch: Epoch, state: StateView) -> list[ValidatorId]:
    """The consensus keys that an organisation has had seats for since this epoch, ascending."""
    found = ((key, decode(Sat, data, 64)) for key, data in state.scan(keys.SAT))
    return [ValidatorId(key[1:]) for key, sat in found if (sat.organisation, sat.since) == (organisation, epoch)]


def seat_in(validator: ValidatorId, charter: NextCharter) -> Validator | None:
    """Its seat under this charter."""
    return next((seat for seat in charter.validators if seat.id == validator), None)
