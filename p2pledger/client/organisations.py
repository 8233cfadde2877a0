"""Organisations by name, whether they founded the chain or joined it later: one lookup for all who need one."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Protocol, overload

from p2pledger.chain.member_names import NamedMember
from p2pledger.client.ledger import LedgerClient
from p2pledger.health import state_keys
from p2pledger.health.identity.directory import Organisation
from p2pledger.primitives.codec import decode
from p2pledger.primitives.ids import AccountKey, Bytes16, Bytes32
from p2pledger.primitives.limits import STATE_VALUE_BYTES_MAX


class KeyedMember(NamedMember, Protocol):
    """With the keys that its card has, or the directory where there is no card."""

    @property
    def account(self) -> AccountKey: ...

    @property
    def box(self) -> Bytes32: ...


@dataclass(frozen=True, slots=True)
class LaterMember:
    """An organisation that the genesis does not have, as the last checkpoint proves it."""

    organisation: Bytes16
    name: str
    account: AccountKey
    box: Bytes32


async def later_members(ledger: LedgerClient) -> list[LaterMember]:
    """No node can give the name of one to another. Raises what `LedgerClient.organisations` and `state` do."""
    founders = {card.organisation for card in ledger.founding.genesis.cards}
    found = []
    for identifier in (await ledger.organisations()).keys() - founders:
        _, data = await ledger.state(state_keys.organisation(identifier))
        if data is not None:
            one = decode(Organisation, data, STATE_VALUE_BYTES_MAX)
            found.append(LaterMember(one.id, one.name, one.account, one.box))
    return found


class Everybody(Sequence[NamedMember]):
    """The founders, and behind them those who came later: nobody is asked for these before one goes on that far."""

    def __init__(self, founders: Sequence[NamedMember], ask: Callable[[], Sequence[LaterMember]]) -> None:
        self._founders = founders
        self._ask = ask

    @cached_property
    def later(self) -> Sequence[LaterMember]:
        """Those whom the genesis does not have."""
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
