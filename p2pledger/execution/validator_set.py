"""The validator set in the state: an entry for each validator, and an account for the node that runs it.

A validator's duties are transactions that its node must be able to send on its own. The node key is therefore an
account that may send duties, both the ledger's and the application's, and nothing else. The ledger opens these
accounts, not the application.
"""

from p2pledger.chain.epoch_config import EpochConfig
from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.chain.new_member import NodeCredentials
from p2pledger.chain.validators import Validator
from p2pledger.execution import epoch_configs, keys, tree_depth
from p2pledger.execution.contract import Application
from p2pledger.moved import names_of
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, Value, decode, encode
from p2pledger.primitives.ids import AccountKey, Epoch, NodeId, ValidatorId
from p2pledger.state.memory import remembered, remembered_if_frequent
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import NOTHING, StateView, Writes

_SEAT_BYTES_MAX = 16


class Seat(Record, frozen=True):
    """A current validator's entry in the state."""

    since: Epoch
    """The first epoch in which the validator votes."""


def genesis_writes(application: Application, founding: VerifiedGenesis) -> Writes:
    """Return the state at height 0: the application's data, the validators, and accounts for their nodes.

    The application numbers its accounts from 1. The nodes' accounts follow, in the order of the validator set.
    """
    state = Overlay(NOTHING)
    state.apply(application.genesis_writes(founding))
    state.apply(tree_depth.founding_writes(founding.parameters))
    for validator in founding.validators.members:
        state.apply(keys.open_account(AccountKey(validator.node), state))
        state.apply({keys.speaker(validator.node): validator.id, keys.seat(validator.id): encode(Seat(Epoch(0)))})
    return state.freeze()


def node_account_writes(seat: Validator, state: StateView) -> Writes:
    """Return the writes that let a node send validator-only operations (duties).

    An existing account keeps its nonces.
    """
    node = AccountKey(seat.node)
    opened = {} if keys.account_number(node, state) is not None else keys.open_account(node, state)
    return {**opened, keys.speaker(seat.node): seat.id}


def opening_writes(charter: EpochConfig, state: StateView) -> Writes:
    """Return the writes that update the validators and their nodes' accounts in the state when an epoch starts."""
    changed, before = Overlay(state), set(members(state))
    if epoch_configs.is_news(charter, state):
        changed.apply(epoch_configs.introduced(charter, {one: seat.since for one, seat in _seats(state)}))
    left = before.difference(member.id for member in charter.validators.members)
    changed.apply({keys.seat(validator): None for validator in left})
    changed.apply({key: None for key, validator in state.scan(keys.SPEAKER) if validator in left})
    for member in charter.validators.members:
        if member.id not in before:
            changed.apply({**node_account_writes(member, changed), keys.seat(member.id): encode(Seat(charter.epoch))})
    return changed.freeze()


class Sender(Value, frozen=True):
    """What the ledger itself knows about a key that has an account."""

    number: int
    is_validator: bool
    """Whether the sender's key is the node key of a validator."""


@remembered_if_frequent
def sender_of(account: AccountKey, state: StateView) -> Sender | None:
    """Look up a key's account, or return None if it has none."""
    number = keys.account_number(account, state)
    return None if number is None else Sender(number, validator_of(account, state) is not None)


def validator_of(account: AccountKey, state: StateView) -> ValidatorId | None:
    """Return the validator whose node has this account key, or None for any other account."""
    data = state.get(keys.speaker(account))
    return None if data is None else ValidatorId(data)


def speakers(state: StateView) -> frozenset[NodeId]:
    """Return the nodes that may send validator-only operations: validators, and candidates with enough votes."""
    return frozenset(NodeId(key[len(keys.SPEAKER) :]) for key, _ in _rows(keys.SPEAKER, state))


def candidates(state: StateView) -> frozenset[NodeId]:
    """Return the speakers that are not validators yet."""
    rows = _rows(keys.SPEAKER, state)
    return frozenset(NodeId(key[len(keys.SPEAKER) :]) for key, one in rows if seat_of(ValidatorId(one), state) is None)


def passes(state: StateView) -> dict[NodeId, NodeCredentials]:
    """Return the TLS certificate data of every node that joined after the genesis, including nodes that have left."""
    return {
        NodeId(key[len(keys.PASS) :]): decode(NodeCredentials, data, limits.STATE_VALUE_BYTES_MAX)
        for key, data in _rows(keys.PASS, state)
    }


@remembered
def _rows(prefix: bytes, state: StateView) -> tuple[tuple[bytes, bytes], ...]:
    """Scan a prefix, with caching. This runs after every block, and a scan would sort all keys that the block wrote."""
    return tuple(state.scan(prefix))


def seat_of(validator: ValidatorId, state: StateView) -> Seat | None:
    """Return a current validator's entry, or None if it is not a validator."""
    data = state.get(keys.seat(validator))
    return None if data is None else decode(Seat, data, _SEAT_BYTES_MAX)


def members(state: StateView) -> tuple[ValidatorId, ...]:
    """Return the ids of the current validators, in ascending order as in the validator set."""
    return tuple(validator for validator, _ in _seats(state))


def _seats(state: StateView) -> list[tuple[ValidatorId, Seat]]:
    found = _rows(keys.SEAT, state)
    return [(ValidatorId(key[len(keys.SEAT) :]), decode(Seat, data, _SEAT_BYTES_MAX)) for key, data in found]


def was_validator_in(validator: ValidatorId, epoch: Epoch, state: StateView) -> bool:
    """Tell whether a consensus key was a validator in an epoch."""
    known = epoch_configs.sat(validator, state)
    if known is not None:
        return known.since <= epoch and (known.until is None or epoch < known.until)
    seat = seat_of(validator, state)
    return seat is not None and seat.since == epoch  # The validator set has never changed.


__getattr__ = names_of(__name__)
