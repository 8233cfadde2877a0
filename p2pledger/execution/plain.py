"""An application that consists of a table of contracts, for a ledger that runs without the health application.

    COUNTERS = PlainApplication("counters 1", {Add: add})

The contracts are trusted Python code: they run in the node's process and are not metered. The ledger supplies the rest,
namely decoding, accounts, and the members' votes on validators and parameters. See docs/research/own-ledger.md.
"""

from collections.abc import Sequence
from functools import cache, reduce
from operator import or_
from typing import Any

from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.chain.genesis import Card, VerifiedGenesis, check_application_name
from p2pledger.chain.new_member import CandidateValidator
from p2pledger.execution import epoch_configs, keys
from p2pledger.execution.contract import Application, Call, Contracts, Duty, LedgerHistory, Outcome, Pruning
from p2pledger.execution.evidence import ValidatorEvidence
from p2pledger.execution.governance import Governance, Periods
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, Shape, decode
from p2pledger.primitives.errors import Code, InvalidInput, Refused, Rejected
from p2pledger.primitives.ids import AccountKey, Bytes16, ValidatorId
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import NOTHING, StateView, Writes

TAG_MAX = 99
"""The highest tag that an application's operations may use. Higher tags belong to the ledger's own operations."""
_MEMBER = b"\xfe"
"""The prefix of the state keys that map a member's account to its organisation."""


class OpenAccount(Record, frozen=True, tag=110):
    """The operation by which a member opens an account for a user's key, so that the user can send transactions."""

    key: AccountKey


class StartChain(Duty, frozen=True, tag=111):
    """The operation, without effect, that validators send while the chain is empty.

    It causes the first block and checkpoint, without which no state value could be proven.
    """


class PlainApplication(Application):
    """An application made of one function for each type of operation.

    Its contracts own the state keys whose first byte is 0x10 to 0xFD, which includes every key that starts with an
    ASCII letter or digit. Members, and the users for whom a member has sent `OpenAccount`, may send transactions.
    """

    periods = Periods()
    """How long the stages of a proposal last. It must be the same on all nodes."""

    def __init__(self, name: str, contracts: Contracts) -> None:
        """Create the application. Raise InvalidInput if the name or an operation's tag is not allowed.

        The genesis records `name`. Put a version in it, and change that whenever a contract's results change.
        """
        self.name = check_application_name(name)
        _check_tags(contracts)
        self._own = dict(contracts)
        self._ledgers: Contracts = {
            **Governance(self, self.periods).contracts,
            OpenAccount: self._open_account,
            StartChain: _start_chain,
        }
        self._kinds = (*self._own, *self._ledgers, ValidatorEvidence)

    def initial_writes(self, founding: VerifiedGenesis) -> Writes:
        """Return the contracts' state at height 0. Override this if the state does not start empty."""
        return {}

    def genesis_writes(self, founding: VerifiedGenesis) -> Writes:
        """Return the initial state: the founders' accounts, the first epoch configuration and `initial_writes`."""
        state = Overlay(NOTHING)
        for card in founding.genesis.cards:
            state.apply({**keys.open_account(card.account, state), _MEMBER + card.account: card.organisation})
        initial = self.initial_writes(founding)
        _check_keys(initial)
        return {**state.freeze(), **epoch_configs.founding_writes(founding), **initial}

    def continuing_writes(self, founding: VerifiedGenesis, state: StateView) -> Writes:
        """Return the writes that register a recovered chain's new members. Raise InvalidInput for a conflict."""
        changed = Overlay(state)
        for card in founding.genesis.cards:
            try:
                changed.apply(self._member_writes(card, changed))
            except Refused as error:
                raise InvalidInput(f"the old chain knows the id or account of {card.name!r} as another's") from error
        return changed.freeze()

    def decode(self, operations: bytes) -> Sequence[Record]:
        """Decode a transaction's operations. Raise Rejected(E_FORMAT) for anything that is not a list of them."""
        try:
            found = decode(_shape_of(self._kinds), operations, limits.TRANSACTION_BYTES_MAX)
        except InvalidInput as error:
            raise Rejected(Code.E_FORMAT, f"not operations of {self.name!r}: {error.__cause__ or error}") from error
        if not 0 < len(found) <= limits.OPERATIONS_MAX:
            raise Rejected(
                Code.E_FORMAT, f"a transaction has 1 to {limits.OPERATIONS_MAX} operations, this one has {len(found)}"
            )
        return found

    def execute(self, operation: Any, call: Call, state: StateView) -> Outcome:
        """Execute one operation with its contract. Raise Refused if the contract does."""
        contract = self._own.get(type(operation))
        if contract is None:
            return self._ledgers[type(operation)](operation, call, state)
        outcome = contract(operation, call, state)
        _check_keys(outcome.writes)
        return outcome

    def _open_account(self, operation: OpenAccount, call: Call, state: StateView) -> Outcome:
        if self.organisation_of(call.author, state) is None:
            raise Refused(Code.E_ROLE)
        if _is_taken(operation.key, state):
            raise Refused(Code.E_DUP)
        return Outcome(keys.open_account(operation.key, state))

    def opens_account(self, operations: Sequence[Record], call: Call, state: StateView) -> bool:
        """Return False, because only members open accounts. Override this to let users register themselves."""
        return False

    def may_send(self, author: AccountKey, state: StateView) -> bool:
        """Return True for every key that has an account. Override this to suspend users."""
        return keys.account_number(author, state) is not None

    def pruning(self, number: int, state: StateView) -> Pruning | None:
        """Return None, because the members cannot vote to prune transactions."""
        return None

    def next_charter(self, state: StateView, past: LedgerHistory) -> NextEpochConfig | None:
        """Return the epoch configuration that the members have adopted most recently."""
        return epoch_configs.adopted(state)

    # The `Electorate` of the ledger's governance

    def organisation_of(self, account: AccountKey, state: StateView) -> Bytes16 | None:
        """Return the member organisation whose account this is, or None."""
        return state.get(_MEMBER + account)

    def may_vote(self, organisation: Bytes16, state: StateView) -> bool:
        """Return True, because members cannot be suspended."""
        return True

    def admitted(self, newcomer: CandidateValidator, call: Call, state: StateView) -> Writes:
        """Return the writes that register a new member. Raise Refused(E_DUP) if its id or account is in use."""
        return self._member_writes(newcomer, state)

    def _member_writes(self, newcomer: Card | CandidateValidator, state: StateView) -> Writes:
        if self.organisation_of(newcomer.account, state) == newcomer.organisation:
            return {}
        if _is_taken(newcomer.account, state) or any(one == newcomer.organisation for _, one in state.scan(_MEMBER)):
            raise Refused(Code.E_DUP)
        return {**keys.open_account(newcomer.account, state), _MEMBER + newcomer.account: newcomer.organisation}

    def require_records(self, after: tuple[ValidatorId, ...], state: StateView) -> None:
        """Accept every validator set, because there are no encrypted records that a change could make unreadable."""


@cache
def _shape_of(kinds: tuple[type[Record], ...]) -> Shape[tuple[Record, ...]]:
    """Return the type of a list of these operations. It is kept outside the application so that copies share it."""
    return Shape(tuple[reduce(or_, kinds), ...])  # type: ignore[misc]


def _start_chain(operation: StartChain, call: Call, state: StateView) -> Outcome:
    return Outcome()


def _is_taken(key: AccountKey, state: StateView) -> bool:
    return keys.account_number(key, state) is not None or state.get(keys.speaker(key)) is not None


def _check_tags(contracts: Contracts) -> None:
    taken: dict[object, type] = {}
    for kind in contracts:
        if not (isinstance(kind, type) and issubclass(kind, Record)):
            raise InvalidInput(f"the operation {kind!r} must be a subclass of p2pledger.primitives.codec.Record")
        tag = kind.__struct_config__.tag
        if not isinstance(tag, int) or not 1 <= tag <= TAG_MAX:
            raise InvalidInput(
                f"the operation {kind.__name__} has the tag {tag!r}, but needs a number from 1 to {TAG_MAX}, as in "
                f"`class {kind.__name__}(Record, frozen=True, tag=1)`"
            )
        if taken.setdefault(tag, kind) is not kind:
            raise InvalidInput(f"the operations {taken[tag].__name__} and {kind.__name__} both have the tag {tag}")


def _check_keys(writes: Writes) -> None:
    for key in writes:
        assert key and keys.APPLICATION_FIRST <= key[0] < _MEMBER[0], (
            f"a contract wrote the key {key!r}, but its keys must start with a byte from 0x10 to 0xFD"
        )
