"""Build a recovered chain's initial state from the last state of a chain that lost its quorum (docs/protocol.md, L4).

Accounts, nonces and all application data carry over. The validator set, open proposals, batch sequence numbers,
published addresses and validators' outstanding duties start afresh.
"""

from collections.abc import Iterable

from p2pledger.chain.continuation import Continuation
from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.execution import epoch_configs, keys, tree_depth, validator_set
from p2pledger.execution.contract import Application
from p2pledger.execution.epoch_configs import ValidatorTenure
from p2pledger.primitives.codec import encode
from p2pledger.primitives.ids import Epoch, ValidatorId
from p2pledger.state.overlay import Overlay
from p2pledger.state.tree_shape import SHAPE_KEY
from p2pledger.state.view import NOTHING, StateView, Writes

_ENDED = (
    keys.ORIGIN,
    keys.SPEAKER,
    keys.SEAT,
    keys.ADOPTED,
    keys.BOARD,
    keys.PROPOSAL,
    keys.OWN_CHANGE,
    keys.ADDRESSES,
)


def take_over(
    application: Application, founding: VerifiedGenesis, continued: Continuation, rows: Iterable[tuple[bytes, bytes]]
) -> dict[bytes, bytes]:
    """Return the new chain's initial state, given every row of the old chain's last state.

    Raise InvalidInput if a new member card conflicts with the old state.
    """
    state = Overlay(NOTHING)
    state.apply(dict(rows))
    if continued.tip.version < founding.genesis.version:
        state.apply(application.opening_writes(state))
    state.apply({key: None for prefix in _ENDED for key, _ in state.scan(prefix)})
    state.apply(application.continuing_writes(founding, state))
    for validator in founding.validators.members:
        state.apply(
            {
                **validator_set.node_account_writes(validator, state),
                keys.seat(validator.id): encode(validator_set.Seat(Epoch(0))),
            }
        )
    state.apply(_charter_writes(founding, state))
    state.apply({SHAPE_KEY: None, **tree_depth.founding_writes(founding.parameters)})
    return {key: value for key, value in state.freeze().items() if value is not None}


def _charter_writes(founding: VerifiedGenesis, state: StateView) -> Writes:
    """Write the first epoch configuration. A consensus key that is retired with the old chain stays unusable."""
    writes: dict[bytes, bytes | None] = {}
    for key, _ in state.scan(keys.SAT):
        known = epoch_configs.sat(ValidatorId(key[len(keys.SAT) :]), state)
        assert known is not None, "it has just been found"
        writes[key] = encode(ValidatorTenure(known.organisation, Epoch(0), Epoch(0)))
    return {**writes, **epoch_configs.founding_writes(founding)}
