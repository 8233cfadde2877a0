"""Keep medicines with the member that holds them when its keys change (protocol version 4).

A pack names its holder and its receiver by key. The contracts of version 4 read each of these as the key that acts for
it now, so no pack has to be rewritten when a key changes, and packs that earlier versions left behind can move again.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from msgspec.structs import replace

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.identity import directory, successors
from p2pledger.health.medicines import contracts, stock, trade_keys
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import AccountKey, Bytes16
from p2pledger.state.memory import remembered
from p2pledger.state.view import StateView


class TradeKeyTakeOver(Record, frozen=True, tag=89):
    """Give the sender everything that a stopped trade key holds or is about to receive.

    Sent by an organisation. A majority of the active organisations (the sender counts) must sign: the chain does not
    know whose key it was, and the key's own signature proves nothing if it was stolen.

    Refused with E_ROLE (no majority), E_NOT_FOUND (not a trade key), E_STATE (the key is not stopped) or E_DUP (it has
    been taken over already).
    """

    key: AccountKey


class TradeKeyTakenOver(Record, frozen=True, tag=89):
    """An organisation now holds the goods of a stopped trade key."""

    key: AccountKey
    organisation: Bytes16


def take_over(operation: TradeKeyTakeOver, call: Call, state: StateView) -> Outcome:
    """Execute `TradeKeyTakeOver`; see that class for the refusal codes."""
    directory.require_majority(call, state)
    known = trade_keys.trade_key_of(operation.key, state)
    if known is None:
        raise Refused(Code.E_NOT_FOUND)
    if not known.is_stopped:
        raise Refused(Code.E_STATE)
    key = state_keys.trade_successor(operation.key)
    if state.get(key) is not None:
        raise Refused(Code.E_DUP)
    successor = directory.require_organisation(call, state).id
    return Outcome({key: successor}, [encode(TradeKeyTakenOver(operation.key, successor))])


@remembered
def acting_key(key: AccountKey, state: StateView) -> AccountKey:
    """Return the key that acts for a pack's holder or receiver. `medicines.client.acting_key` asks a node the same."""
    if trade_keys.trade_key_of(key, state) is None:
        return successors.current_key(key, state)
    successor = state.get(state_keys.trade_successor(key))
    return key if successor is None else successors.account_of(successor, state)


@dataclass(frozen=True, slots=True)
class CurrentHolders:
    """A view of the state in which looking up a pack gives the keys that act for its holder and its receiver."""

    state: StateView

    def get(self, key: bytes) -> bytes | None:
        """Return a key's value, or None."""
        data = self.state.get(key)
        if data is None or not key.startswith(state_keys.PACK):
            return data
        pack = stock.decode_pack(data)
        owner, to = (None if one is None else acting_key(one, self.state) for one in (pack.owner, pack.to))
        return encode(replace(pack, owner=owner, to=to))

    def scan(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Scan the state as it is stored. Nothing that scans the packs looks at their holders."""
        return self.state.scan(prefix, start)


def _with_current_holders(operation: Record, call: Call, state: StateView) -> Outcome:
    return contracts.CONTRACTS[type(operation)](operation, call, CurrentHolders(state))


CONTRACTS: Contracts = {**dict.fromkeys(contracts.CONTRACTS, _with_current_holders), TradeKeyTakeOver: take_over}
