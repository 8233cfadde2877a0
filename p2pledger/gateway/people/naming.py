"""Have the custodian service confirm the settings that name people, and ask it whose account a token names.

A gateway must be able to start while that service is down. It then asks as soon as the service is back, before it looks
up any reader there, and stops if it is refused.
"""

import math
from contextlib import suppress
from typing import TypeVar

import trio
from cachetools import LRUCache
from msgspec.structs import replace

from p2pledger.custodian.client import CustodianClient
from p2pledger.gateway.people.enrolment import UpstreamPatients, entry_of
from p2pledger.primitives.errors import Code, ConfigError, PeerFault, Rejected, Unavailable
from p2pledger.records.wire.naming_wire import (
    AnnounceGateway,
    CheckNaming,
    GetKeyNames,
    KeyNames,
    NamingAnswer,
    NamingReply,
    NamingRequest,
)
from p2pledger.service.http.errors import RequestError

R = TypeVar("R", bound=NamingAnswer)
_START_WAIT_S, _RETRY_S, _KNOWN_WAIT_S = 10.0, 5.0, 2.0
ANNOUNCE_EVERY_S = 30.0
_STAFF_MAX = 100_000
_NO_ANSWER = (Unavailable, PeerFault, Rejected, RequestError)


class GatewayNaming:
    """One gateway's settings that name people. Calls may raise RequestError, or the custodian client's errors."""

    def __init__(self, custodian: CustodianClient, settings: CheckNaming, patients: UpstreamPatients | None) -> None:
        self._custodian, self._settings, self._patients = custodian, settings, patients
        self._is_confirmed = False
        self._known = LRUCache[str, tuple[bytes, KeyNames]](_STAFF_MAX)

    async def check(self) -> None:
        """Raise ConfigError if the settings would be refused. Nothing is recorded."""
        await self._compare(replace(self._settings, is_dry_run=True))

    async def confirm(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Have the settings recorded, in the background if there is no answer at first. Raises ConfigError."""
        with trio.move_on_after(_START_WAIT_S), suppress(*_NO_ANSWER):
            await self.require()
        task_status.started()
        while not self._is_confirmed:
            await trio.sleep(_RETRY_S)
            with suppress(*_NO_ANSWER):
                await self.require()

    async def announce(self, base: str) -> None:
        """Tell the custodian service where to ask for our FHIR server's merges, once it has accepted our settings."""
        if self._is_confirmed and self._settings.upstream is not None:
            await self._ask(AnnounceGateway(self._settings.system, base), NamingReply)

    async def key_names(self, subject: str, revision: bytes = b"") -> KeyNames:
        """Return the names from which a person's keys are derived. They change only with the staff list's revision."""
        asked_at, known = self._known.get(subject, (b"", None))
        if known is not None and revision and asked_at == revision:
            return known
        with trio.move_on_after(math.inf if known is None else _KNOWN_WAIT_S):
            try:
                known = await self._ask_key_names(subject)
                self._known[subject] = revision, known
            except Unavailable, PeerFault:
                if known is None:
                    raise
        assert known is not None, "without an earlier answer there is no time limit"
        return known

    async def _ask_key_names(self, subject: str) -> KeyNames:
        try:
            await self.require()
        except ConfigError as error:
            raise Unavailable(str(error)) from error
        sign_in = self._settings.sign_in
        return await self._ask(GetKeyNames(sign_in, subject), KeyNames) or KeyNames(sign_in.issuer, subject)

    async def require(self) -> None:
        """Have the settings recorded, unless that has been done. Raises ConfigError."""
        if not self._is_confirmed:
            self._is_confirmed = await self._compare(self._settings)

    async def _compare(self, request: CheckNaming) -> bool:
        """Raise ConfigError if the settings are refused. Return False if the service is too old to say."""
        reply = await self._ask(request, NamingReply)
        if reply is not None and reply.wanted and (patients := self._patients) is not None:
            found = {name: await patients.read(name) for name in reply.wanted}
            sample = (
                (name, None if one is None else entry_of(one, patients.upstream.base)) for name, one in found.items()
            )
            reply = await self._ask(replace(request, sample=tuple(sample)), NamingReply)
        if reply is not None and reply.refusal:
            raise ConfigError(reply.refusal)
        return reply is not None

    async def _ask(self, request: NamingRequest, kind: type[R]) -> R | None:
        try:
            return await self._custodian.links.ask(self._custodian.address, request, kind)
        except Rejected as error:
            if error.code is not Code.E_FORMAT:
                raise
            return None
