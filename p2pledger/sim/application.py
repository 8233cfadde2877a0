"""A minimal key-value application ("registers"), which is all that simulations of consensus need."""

from collections.abc import Sequence
from typing import Annotated, Any

from msgspec import Meta

from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.chain.genesis import AnyParameters, VerifiedGenesis
from p2pledger.chain.validators import Validator, ValidatorSet
from p2pledger.execution import keys, tree_depth
from p2pledger.execution.contract import Application, Call, LedgerHistory, Outcome, Pruning
from p2pledger.execution.evidence import ValidatorEvidence
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, InvalidInput, Refused, Rejected
from p2pledger.primitives.ids import AccountKey, Epoch, Height
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import NOTHING, StateView, Writes

_PREFIX = b"\x7f"
_CHARTER = b"\x7e"
_RULES = b"\x7c"
_WINDOW = b"\x7d"
"""The state key of the window size W: that of the next epoch if one has been adopted, otherwise the current one."""


class Put(Record, frozen=True, tag=1):
    """An operation that sets a register. The value `refuse` is refused, so that runs include failed transactions."""

    key: Annotated[bytes, Meta(max_length=32)]
    value: Annotated[bytes, Meta(max_length=256)]


class Adopt(Record, frozen=True, tag=2):
    """An operation that sets the next epoch's validators, parameters and protocol version, without any vote."""

    validators: Annotated[tuple[Validator, ...], Meta(max_length=limits.VALIDATORS_MAX)]
    parameters: AnyParameters
    rules: int = 1


class RegisterApplication(Application):
    """An application in which the founding members' accounts can set registers and change the validator set.

    Each protocol version marks the values that it writes, so that executing a block with the wrong version is detected.
    """

    def __init__(self, rules: int = 1) -> None:
        self._rules = rules
        self._trace = b"" if rules == 1 else b" by rules %d" % rules

    def genesis_writes(self, founding: VerifiedGenesis) -> Writes:
        """Open an account for each founding member, numbered from 1."""
        state = Overlay(NOTHING)
        for card in founding.genesis.cards:
            state.apply(keys.open_account(card.account, state))
        state.apply({_WINDOW: encode(founding.parameters.window)})
        return state.freeze()

    def opening_writes(self, state: StateView) -> Writes:
        """Return the state writes that record the start of a protocol version."""
        return {_RULES: encode(self._rules)}

    def closing_writes(self, header: Header, written: Writes, state: StateView) -> Writes:
        """Return the next step towards the tree depth of the last epoch configuration, once its epoch has begun."""
        adopted = _adopted(state)
        if adopted is None or header.height < adopted.first:
            return {}
        return tree_depth.step_writes(adopted.parameters, state)

    def decode(self, operations: bytes) -> Sequence[Record]:
        """Decode a transaction's operations, including a validator's evidence. Raises Rejected(E_FORMAT)."""
        try:
            return decode(tuple[Put | Adopt | ValidatorEvidence, ...], operations, limits.TRANSACTION_BYTES_MAX)
        except InvalidInput as error:
            raise Rejected(Code.E_FORMAT, str(error)) from error

    def opens_account(self, operations: Sequence[Record], call: Call, state: StateView) -> bool:
        return False

    def may_send(self, author: AccountKey, state: StateView) -> bool:
        return True

    def pruning(self, number: int, state: StateView) -> Pruning | None:
        return None

    def next_charter(self, state: StateView, past: LedgerHistory) -> NextEpochConfig | None:
        """Return the most recently adopted epoch configuration."""
        return _adopted(state)

    def execute(self, operation: Any, call: Call, state: StateView) -> Outcome:
        if isinstance(operation, Adopt):
            return self._adopt(operation, call, state)
        assert isinstance(operation, Put)
        if operation.value == b"refuse":
            raise Refused(Code.E_STATE)
        return Outcome({_PREFIX + operation.key: operation.value + self._trace}, (operation.key,))

    def _adopt(self, operation: Adopt, call: Call, state: StateView) -> Outcome:
        """Schedule the next epoch. Raises Refused(E_STATE) if the previous change has not taken effect yet (P17)."""
        before, window = _adopted(state), state.get(_WINDOW)
        assert window is not None
        if before is not None and call.height < before.first:
            raise Refused(Code.E_STATE)
        try:
            members = ValidatorSet.of(operation.validators).members
        except InvalidInput as error:
            raise Refused(Code.E_FORMAT) from error
        first = Height(call.height + 2 * decode(int, window, 9) + 1)
        epoch = Epoch(1 if before is None else before.epoch + 1)
        following = NextEpochConfig(max(self._rules, operation.rules), epoch, first, members, operation.parameters)
        return Outcome({_CHARTER: encode(following), _WINDOW: encode(operation.parameters.window)})


def _adopted(state: StateView) -> NextEpochConfig | None:
    data = state.get(_CHARTER)
    return None if data is None else decode(NextEpochConfig, data, limits.TRANSACTION_BYTES_MAX)
