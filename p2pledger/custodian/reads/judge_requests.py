"""Tell the organisation's gateways what their judge needs beside the chain's state. None of it needs a node."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from math import inf

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.requests import FAULTS
from p2pledger.custodian.consents.pending import Proposals
from p2pledger.custodian.patients.enrolment import PatientRegistry
from p2pledger.custodian.reads.deciding_state import NOBODY, copied_chain, copy_of, own_row
from p2pledger.health import state_keys
from p2pledger.health.enrolment.status import decode_status
from p2pledger.primitives.errors import StoreError
from p2pledger.primitives.ids import AccountKey, Bytes16
from p2pledger.records.judge.chain_judge import CURRENT_S
from p2pledger.records.judge.state_copy import issue_pass
from p2pledger.records.wire.judge_wire import ChartNames, CopyReply, CopyStatus
from p2pledger.wallet.consents import ConsentCard
from p2pledger.wallet.keyring import OrganisationWallet

_NODE_S = 1.0
"""Gateways wait 2 s before they fall back on earlier names."""


@dataclass(frozen=True, slots=True)
class JudgeRequests:
    """The handler for `DescribeCopy` and `GetChartNames`. Every call may raise StoreError."""

    ledger: Callable[[], LedgerClient]
    wallet: Callable[[], OrganisationWallet]
    patients: PatientRegistry
    proposals: Proposals

    async def copy(self, gateway: AccountKey) -> CopyReply:
        """Return the status of this service's copy, and a pass for the gateway's own."""
        ledger, wallet = self.ledger(), self.wallet()
        await copied_chain(ledger, CURRENT_S)
        issued = issue_pass(wallet.organisation, wallet.account, ledger.founding.chain, gateway, ledger.time.now_ms())
        return CopyReply(self._status(), issued)

    async def names(self, pid: Bytes16) -> ChartNames:
        """Return a patient's names. An unknown pid takes the same steps, so that timing reveals nothing."""
        is_waiting, unconfirmed = bool(await self.patients.waiting([pid])), await self.patients.unconfirmed_group(pid)
        others = dict.fromkeys([*unconfirmed, *await self._merged(pid)])
        names = [card.actor for one in others for card in await self._cards(one) if card.actor is not None]
        cards = tuple(card.dump() for card in await self._cards(pid))
        ever = tuple(map(Bytes16, await self.patients.read(lambda rows: rows.merges.ever_merged(pid))))
        known = None if pid == NOBODY else pid
        return ChartNames(known, cards, (*unconfirmed,), (*names,), is_waiting, self._status(), ever)

    def _status(self) -> CopyStatus:
        copy = copy_of(self.ledger())
        return CopyStatus() if copy is None else copy.status

    async def _merged(self, pid: bytes) -> Sequence[bytes]:
        """Return the identities that the chain has merged with this one, or else those that we have."""
        with trio.move_on_after(_NODE_S), suppress(*FAULTS):
            status = decode_status(await own_row(self.ledger(), state_keys.patient_status(pid), inf))
            return [one.pid for one in status.merged]
        return await self.patients.group(pid)

    async def _cards(self, pid: bytes) -> Sequence[ConsentCard]:
        """Return a patient's consent cards. If her proposals cannot be settled now, add the cards of all of them."""
        with trio.move_on_after(_NODE_S), suppress(*FAULTS, StoreError):
            await self.proposals.settle(pid)
            return await self.proposals.cards.of(pid)
        return [*await self.proposals.unsettled_cards(pid), *await self.proposals.cards.of(pid)]
