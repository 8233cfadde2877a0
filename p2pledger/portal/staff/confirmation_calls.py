"""Handle the calls with which a reader asks for a second signature, and a colleague gives it.

`routes` authenticates them, and `confirmations` has the rules.
"""

import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Annotated

import msgspec
import structlog
from msgspec import Meta
from starlette.requests import Request

from p2pledger.health.consent.purposes import Purpose
from p2pledger.portal.staff.bodies import read_body
from p2pledger.portal.staff.chart_lookup import ChartLookup
from p2pledger.portal.staff.confirmation_rows import Confirmation, WantedAccess
from p2pledger.portal.staff.confirmations import Confirmations
from p2pledger.portal.staff.sign_in import SignedIn
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import AccountKey, Signature

_POLL_S = 15.0
"""How long a colleague's browser waits for news in one call."""
_Id = Annotated[str, Meta(pattern=r"^[0-9a-f]{32}\Z")]

log = structlog.get_logger()


class _FromDevice(msgspec.Struct, frozen=True):
    account: Annotated[str, Meta(pattern=r"^[0-9a-f]{64}\Z")]

    @property
    def key(self) -> AccountKey:
        return AccountKey(bytes.fromhex(self.account))


class _Request(_FromDevice, frozen=True):
    pid: _Id
    purpose: Purpose
    colleague: str


class _Poll(_FromDevice, frozen=True):
    version: int


class _About(_FromDevice, frozen=True):
    id: _Id


class _Signed(_About, frozen=True):
    body: Annotated[str, Meta(pattern=r"^([0-9a-f]{2})+\Z")]
    signature: Annotated[str, Meta(pattern=r"^[0-9a-f]{128}\Z")]


@dataclass(frozen=True, slots=True)
class ConfirmationCalls:
    """The handlers for second signatures. Each checks the caller's role and device."""

    charts: ChartLookup

    def all(self) -> dict[str, Callable[[SignedIn, Request], Awaitable[object]]]:
        """Return the handlers by their paths below /staff/."""
        return {
            "confirmation/ask": self._ask,
            "confirmation/state": self._state,
            "confirmation/withdraw": self._withdraw,
            "confirmation/inbox": self._inbox,
            "confirmation/confirm": self._confirm,
            "confirmation/decline": self._decline,
            "confirmation/sign": self._sign,
        }

    @property
    def _confirmations(self) -> Confirmations:
        return self.charts.requests.confirmations

    async def _require_practitioner(self, person: SignedIn, body: _FromDevice) -> None:
        await self.charts.requests.require_entitled(person, body.key, "TREAT", None)

    # The reader

    async def _ask(self, person: SignedIn, request: Request) -> object:
        body, employer = await read_body(request, _Request), self.charts.requests.employer
        await self._require_practitioner(person, body)
        if await employer.employee(body.colleague) is None:
            raise Rejected(Code.E_NOT_FOUND, "this colleague is not on the staff list")
        pid = (await employer.patient(body.pid)).did
        wanted = WantedAccess(person.subject, person.name, body.key, pid, body.purpose)
        return (await self._confirmations.ask(wanted, body.colleague)).id

    async def _state(self, person: SignedIn, request: Request) -> object:
        found = await self._confirmations.of_reader(person, (await read_body(request, _About)).id)
        return "ended" if found is None else found.state

    async def _withdraw(self, person: SignedIn, request: Request) -> None:
        await self._confirmations.withdraw(person, (await read_body(request, _About)).id)

    # The colleague

    async def _inbox(self, person: SignedIn, request: Request) -> object:
        body = await read_body(request, _Poll)
        await self._require_practitioner(person, body)
        inbox = await self._confirmations.inbox(person, body.version, _POLL_S)
        return {
            "version": inbox.version,
            "hasFreshFactor": person.has_fresh_factor(time.time()),
            "requests": [await self._described(one, body.key) for one in inbox.confirmations],
        }

    async def _described(self, confirmation: Confirmation, device: AccountKey) -> dict[str, object]:
        """Describe a request to the colleague, who needs no permission of the patient and so learns no name."""
        wanted, is_here = confirmation.wanted, confirmation.signer == device
        requests = [one for one in confirmation.requests if is_here and one.signer == device]
        hospital, number = await self.charts.place_of(wanted.pid)
        return {
            "id": confirmation.id,
            "reader": wanted.reader_name,
            "account": wanted.account.hex(),
            "pid": wanted.pid.hex(),
            "hospital": hospital,
            "number": number,
            "purpose": wanted.purpose,
            "isConfirmed": is_here,
            "endsMs": confirmation.ends_ms,
            "unsigned": [[one.body.hex(), one.operations.hex()] for one in requests if one.operations is not None],
            "questions": [one.body.hex() for one in requests if one.operations is None],
        }

    async def _confirm(self, person: SignedIn, request: Request) -> None:
        body = await read_body(request, _About)
        await self._require_practitioner(person, body)
        await self._confirmations.confirm(person, body.id, body.key)
        log.info("access_confirmed")

    async def _decline(self, person: SignedIn, request: Request) -> None:
        await self._confirmations.decline(person, (await read_body(request, _About)).id)

    async def _sign(self, person: SignedIn, request: Request) -> None:
        body = await read_body(request, _Signed)
        signature = Signature(bytes.fromhex(body.signature))
        await self._confirmations.sign(person, body.id, bytes.fromhex(body.body), signature)
