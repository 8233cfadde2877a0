"""Look up organisations by name, whether they founded the chain or joined it later."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Protocol, overload

from p2pledger.chain.member_names import NamedMember
from p2pledger.client.fresh import lasting_state
from p2pledger.client.ledger import LedgerClient
from p2pledger.health import state_keys
from p2pledger.health.identity.directory import Organisation
from p2pledger.moved import names_of
from p2pledger.primitives.codec import decode
from p2pledger.primitives.ids import AccountKey, Bytes16, Bytes32
from p2pledger.primitives.limits import STATE_VALUE_BYTES_MAX


class KeyedMember(NamedMember, Protocol):
    """A member with its public keys, from its member card or from the chain's directory."""

    @property
    def account(self) -> AccountKey: ...

    @property
    def box(self) -> Bytes32: ...


@dataclass(frozen=True, slots=True)
class LaterMember:
    """An organisation that joined after the genesis, as proven at the last checkpoint."""

    organisation: Bytes16
    name: str
    account: AccountKey
    box: Bytes32


async def later_members(ledger: LedgerClient) -> list[LaterMember]:
    """Fetch the organisations that joined after the genesis. Each is proven, so a node cannot swap their names.

    Raises the errors of `LedgerClient.organisations` and `LedgerClient.state`.
    """
    founders = {card.organisation for card in ledger.founding.genesis.cards}
    found = []
    for identifier in (await ledger.organisations()).keys() - founders:
        _, data = await lasting_state(ledger, state_keys.organisation(identifier))
        if data is not None:
            one = decode(Organisation, data, STATE_VALUE_BYTES_MAX)
            found.append(LaterMember(one.id, one.name, one.account, one.box))
    return found


class AllMembers(Sequence[NamedMember]):
    """All members, founders first. Later members are fetched only if an iteration gets that far."""

    def __init__(self, founders: Sequence[NamedMember], ask: Callable[[], Sequence[LaterMember]]) -> None:
        self._founders = founders
        self._ask = ask

    @cached_property
    def later(self) -> Sequence[LaterMember]:
        """The members that joined after the genesis."""
        return self._ask()

    def __iter__(self) -> Iterator[NamedMember]:
        yield from self._founders
        yield from self.later

    def __len__(self) -> int:
        return len(self._founders) + len(self.later)

    @overload
    def __getitem__(self, place: int) -> NamedMember: ...
    @overload
    def __getitem__(self, place: slice) -> Sequence[NamedMember]: ...
    def __getitem__(self, place: int | slice) -> NamedMember | Sequence[NamedMember]:
        return tuple(self)[place]


__getattr__ = names_of(__name__)
