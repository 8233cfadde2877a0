"""Who votes, as the state knows it: each validator's seat, and the account of the node that speaks for it.

A validator's duties need transactions, which nobody but its node can send unasked: the node key is an account that may
send duties (the ledger's own and the application's) and nothing else. The application does not open these accounts.
"""

from p2pledger.chain.epoch_config import Charter
from p2pledger.chain.genesis import Founding
from p2pledger.chain.new_member import Pass
from p2pledger.chain.validators import Validator
from p2pledger.execution import epoch_configs, keys
from p2pledger.execution.contract import Application
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, Value, decode, encode
from p2pledger.primitives.ids import AccountKey, Epoch, NodeId, ValidatorId
from p2pledger.state.memory import remembered
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import NOTHING, StateView, Writes

_SEAT_BYTES_MAX = 16


class Seat(Record, frozen=True):
    """A validator's place among those who vote."""

    since: Epoch
    """The epoch from which on it votes."""


def genesis_writes(application: Application, founding: Founding) -> Writes:
    """The state at height 0: the application's, then the seats, and the accounts of the validators' nodes.

    The application numbers its accounts from 1; those of the nodes follow in the order of the seats.
    """
    state = Overlay(NOTHING)
    state.apply(application.genesis_writes(founding))
    for validator in founding.validators.members:
        state.apply(keys.open_account(AccountKey(validator.node), state))
        state.apply({keys.speaker(validator.node): validator.id, keys.seat(validator.id): encode(Seat(Epoch(0)))})
    return state.freeze()


def speaker_writes(seat: Validator, state: StateView) -> Writes:
    """Let a node speak for a validator; its account stays, with its nonces, where it has one."""
    node = AccountKey(seat.node)
    opened = {} if keys.account_number(node, state) is not None else keys.open_account(node, state)
    return {**opened, keys.speaker(seat.node): seat.id}


def opening_writes(charter: Charter, state: StateView) -> Writes:
    """What changes with an epoch: who has a seat, and which nodes send duties for it."""
    changed, before = Overlay(state), set(members(state))
    if epoch_configs.is_news(charter, state):
        changed.apply(epoch_configs.introduced(charter, {one: seat.since for one, seat in _seats(state)}))
    left = before.difference(member.id for member in charter.validators.members)
    changed.apply({keys.seat(validator): None for validator in left})
    changed.apply({key: None for key, validator in state.scan(keys.SPEAKER) if validator in left})
    for member in charter.validators.members:
        if member.id not in before:
            changed.apply({**speaker_writes(member, changed), keys.seat(member.id): encode(Seat(charter.epoch))})
    return changed.freeze()


class Sender(Value, frozen=True):
    """What the ledger itself has about a key with an account."""

    number: int
    is_validator: bool
    """Whether it is the key of a validator's node."""


@remembered
def sender_of(account: AccountKey, state: StateView) -> Sender | None:
    """Whose account this is to the ledger; None for a stranger."""
    number = keys.account_number(account, state)
    return None if number is None else Sender(number, validator_of(account, state) is not None)


def validator_of(account: AccountKey, state: StateView) -> ValidatorId | None:
    """The validator whose duties this account is for; None for everybody else's account."""
    data = state.get(keys.speaker(account))
    return None if data is None else ValidatorId(data)


def speakers(state: StateView) -> frozenset[NodeId]:
    """The nodes that may send duties: those of all who vote, and of candidates once enough members agree."""
    return frozenset(NodeId(key[len(keys.SPEAKER) :]) for key, _ in _rows(keys.SPEAKER, state))


def passes(state: StateView) -> dict[NodeId, Pass]:
    """By what the nodes are known that are not in the genesis, also of those whose seats have ended."""
    return {
        NodeId(key[len(keys.PASS) :]): decode(Pass, data, limits.STATE_VALUE_BYTES_MAX)
        for key, data in _rows(keys.PASS, state)
    }


@remembered
def _rows(prefix: bytes, state: StateView) -> tuple[tuple[bytes, bytes], ...]:
    """Asked for after every block, and a scan would sort all keys that the block has written."""
    return tuple(state.scan(prefix))


def seat_of(validator: ValidatorId, state: StateView) -> Seat | None:
    """A validator's seat, or None for who has none."""
    data = state.get(keys.seat(validator))
    return None if data is None else decode(Seat, data, _SEAT_BYTES_MAX)


def members(state: StateView) -> tuple[ValidatorId, ...]:
    """All who have a seat, ascending: in the order of the validator set."""
    return tuple(validator for validator, _ in _seats(state))


def _seats(state: StateView) -> list[tuple[ValidatorId, Seat]]:
    found = _rows(keys.SEAT, state)
    return [(ValidatorId(key[len(keys.SEAT) :]), decode(Seat, data, _SEAT_BYTES_MAX)) for key, data in found]


def sat_in(validator: ValidatorId, epoch: Epoch, state: StateView) -> bool:
    """Whether it had a seat in this epoch."""
    known = epoch_configs.sat(validator, state)
    if known is not None:
        return known.since <= epoch and (known.until is None or epoch < known.until)
    seat = seat_of(validator, state)
    return seat is not None and seat.since == epoch  # nobody has come or gone yet
