"""Say who a caller is: by the staff list, which the custodian service has, and then by the copy of the state.

The list is consulted once a minute, and within seconds if it changes. While the custodian service is down, its last
reply counts for up to a day. Roles, groups and suspensions are read from the copy for every request.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from math import inf
from typing import TypeAlias

import trio
from cachetools import LRUCache
from msgspec import structs

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.client import CustodianClient, StaffKind
from p2pledger.custodian.staff.credentials import RENEWED_MS
from p2pledger.gateway.errors import NO_CREDENTIAL, NO_LEDGER, NOT_ENROLLED, SUSPENDED
from p2pledger.gateway.people.cached_directory import REPLY_TIMEOUT_S
from p2pledger.gateway.people.expiring_cache import ExpiringCache
from p2pledger.gateway.people.naming import GatewayNaming
from p2pledger.gateway.people.staff_keys import GATEWAY, StaffKeys
from p2pledger.gateway.single_flight import SingleFlight
from p2pledger.health import state_keys
from p2pledger.health.access import quotas
from p2pledger.health.consent.evaluator import Reader
from p2pledger.health.fhir.pcf import FOREVER_MS
from p2pledger.health.identity.credentials import credentials_of
from p2pledger.health.identity.directory import Organisation, identity_of
from p2pledger.health.vocabulary import Role
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode
from p2pledger.primitives.errors import Code, P2PLedgerError, PeerFault, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey
from p2pledger.records.judge.chain_judge import CURRENT_S
from p2pledger.records.judge.copy_file import CopiedState
from p2pledger.records.judge.readers import QueuedReader, reader_with_key, with_queued
from p2pledger.records.judge.state_copy import AGE_MS_MAX, StateCopy
from p2pledger.records.wire.custodian_wire import EnrolledReply
from p2pledger.records.wire.judge_wire import ListedReader
from p2pledger.records.wire.links import CONNECTIONS_MAX
from p2pledger.service.http.auth.tokens import Bearer
from p2pledger.service.http.errors import RequestError
from p2pledger.state.view import StateView
from p2pledger.wallet.keyring import PersonKeys

CHANGES_AT_ONCE = CONNECTIONS_MAX - 4
"""Without a quorum, an enrolment holds its connection for seconds. Some must stay free."""
_REST_FACTOR = 10
"""After a long pass over a changed list, wait this many times as long, to spare the custodian service."""
_QUEUE_WAIT_S = 1.5
"""How long a registered reader waits behind other people's enrolments. They may need to break the glass."""
_LISTED_MS, _STAFF_MAX, _VIEWS_MAX = 60_000, 100_000, 1_024
_REVISION_MS, _RETRY_MS, _REVISION_TIMEOUT_S = 2_000, 5_000, 1.0
"""How soon to ask again whether the staff list has changed, after a reply and after none, and how long to wait."""
_SIGNED_FOR_MS = 23 * 3_600_000
"""How long a signed registration stays valid. As for accesses, the chain allows a day, but clocks differ."""
_PRIVILEGED_ROLES = ("auditor", "clerk")
"""These roles see logs and consents without a decision by the chain, so an old reply is never used for them."""


@dataclass(frozen=True, slots=True)
class Practitioner:
    """A member of the organisation's staff who may work now."""

    keys: PersonKeys
    reader: Reader
    queued: QueuedReader | None = None
    """The person's entry in the staff list, if the chain does not have it yet. `reader` already follows it."""
    is_over_quota: bool = False
    """Whether the chain has refused the person so often that it accepts only emergency requests."""
    names: tuple[str, str] | None = None
    """The issuer and the account name from which the keys are derived."""

    @property
    def is_waiting(self) -> bool:
        return self.queued is not None


@dataclass(frozen=True, slots=True)
class _Listing:
    """That the staff list had a person at some time."""

    keys: PersonKeys
    role: Role
    until_ms: int
    """Until when this counts if the list cannot be consulted."""
    queued: QueuedReader | None = None
    names: tuple[str, str] | None = None


class StaffReaders:
    """The staff of one organisation. Lookups raise RequestError, or the errors of the custodian service."""

    def __init__(
        self,
        custodian: CustodianClient,
        organisation_key: AccountKey,
        ledger: LedgerClient,
        staff_keys: StaffKeys,
        naming: GatewayNaming | None,
        copy: StateCopy | None,
    ) -> None:
        """Start with any of the organisation's account keys."""
        self._custodian, self._ledger, self._naming, self._copy = custodian, ledger, naming, copy
        self._organisation_key, self._staff_keys = organisation_key, staff_keys
        self._listings = ExpiringCache[tuple[str, bytes], _Listing]()
        self._last_listings = LRUCache[str, _Listing](_STAFF_MAX)
        self._revisions, self._revision, self._is_service_down = ExpiringCache[None, bytes](), b"", False
        self._views = LRUCache[bytes, CopiedState](_VIEWS_MAX)
        self._enrolling, self._flights = trio.Semaphore(CHANGES_AT_ONCE), SingleFlight()

    async def member(self, caller: Bearer) -> Practitioner:
        """Return a caller as the judge sees them, registering them on first use."""
        if caller.subject == GATEWAY:  # That subject is reserved for the gateways themselves.
            raise RequestError(NOT_ENROLLED)
        now_ms = self._ledger.time.now_ms()
        revision = await self._revisions.get(None, now_ms, self._ask_revision)
        listing = await self._listings.get((caller.subject, revision), now_ms, partial(self._listing, caller))
        keys, state, now_ms = listing.keys, await self._state_about(listing.keys.did), self._ledger.time.now_ms()
        if state is None:
            return await self._flights.run(caller.subject, partial(self._without_copy, listing))
        expected = with_queued(listing.queued, now_ms, state)
        reader = reader_with_key(keys.account, now_ms, expected)
        if isinstance(reader, Code):
            raise RequestError(SUSPENDED if reader is Code.E_SUSPENDED else NO_CREDENTIAL)
        queued = None if expected is state else listing.queued
        return Practitioner(keys, reader, queued, quotas.is_used_up(keys.account, now_ms, state), listing.names)

    async def is_waiting(self, caller: Bearer) -> bool:
        """Return whether the chain still lacks a listed person's entry, after another attempt to send it."""
        try:
            return (await self._sign_in(caller, inf)).queued is not None
        except RequestError as failure:
            return failure.fault is not NOT_ENROLLED

    async def _state(self, max_age_s: float) -> CopiedState | None:
        if self._copy is None:
            return None
        await self._copy.catch_up(max_age_s)
        return self._copy.view()

    async def _state_about(self, did: bytes) -> CopiedState | None:
        """Return the copied state. A reader's last view is reused while its rows hold, since it has decoded them."""
        if self._copy is None:
            return None
        await self._copy.catch_up(CURRENT_S)
        last = self._views.get(did)
        if (state := self._copy.view(last)) is not None and state is not last:
            self._views[did] = state
        return state

    async def _without_copy(self, listing: _Listing) -> Practitioner:
        """Have the custodian service describe a reader, who must wait if the chain lacks their entry."""
        try:
            found = await self._custodian.reader(listing.keys.account)
        except Rejected as error:
            own = await self._organisation()  # Nodes tell a suspended member nothing about its staff.
            is_suspended = error.code is Code.E_SUSPENDED or (own is not None and not own.is_active)
            raise RequestError(SUSPENDED if is_suspended else NO_LEDGER) from error
        wanted = () if listing.queued is None else listing.queued.listed.groups
        if listing.role not in found.roles or any(one.handle not in found.groups for one in wanted):
            raise RequestError(NO_CREDENTIAL if listing.queued is None else NO_LEDGER)
        reader = Reader(found.did, found.organisation, found.roles, found.groups, found.may_break_glass)
        return Practitioner(listing.keys, reader, names=listing.names)

    # The staff list

    async def key_names(self, issuer: str, subject: str) -> tuple[str, str]:
        """Return the issuer and the name from which the keys of an account's holder are derived."""
        if self._naming is None:
            return issuer, subject
        found = await self._naming.key_names(subject, self._revision)
        return found.issuer, found.subject

    async def last_holder(self, caller: Bearer) -> tuple[str, str]:
        """Return `key_names` for a caller without access, or names that own nothing if it is unsure who they are."""
        if self._naming is None:
            return caller.issuer, caller.subject
        with trio.move_on_after(REPLY_TIMEOUT_S), suppress(P2PLedgerError):
            if not (found := await self._naming.key_names(caller.subject, self._revision)).is_in_doubt:
                return found.issuer, found.subject
        return "", caller.subject

    async def present_name(self, names: tuple[str, str], last_name: str) -> str | None:
        """Return the account of the person with these `key_names`, or None if they have none."""
        await self._revisions.get(None, self._ledger.time.now_ms(), self._ask_revision)
        if await self.key_names(names[0], last_name) == names:
            return last_name
        return await self._custodian.staff_subject(self._staff_keys.of(*names).account)

    async def _ask_revision(self) -> tuple[int, bytes]:
        """Return when to ask again, and the staff list's revision: the last known one if the service does not say."""
        valid_ms = _RETRY_MS
        with trio.move_on_after(_REVISION_TIMEOUT_S), suppress(P2PLedgerError):
            self._revision, valid_ms = await self._custodian.staff_revision() or self._revision, _REVISION_MS
        self._is_service_down = valid_ms == _RETRY_MS
        return self._ledger.time.now_ms() + valid_ms, self._revision

    async def follow_list(self) -> None:
        """Apply changes in the list to those who have signed in, because the service may be down when they next ask."""
        applied = b""
        while True:
            await trio.sleep(_REVISION_MS / 1000)
            if self._last_listings and (revision := await self._revisions.renew(None, self._ask_revision)) != applied:
                began_s = trio.current_time()
                with suppress(P2PLedgerError, trio.TooSlowError):
                    for subject, last in list(self._last_listings.items()):
                        await self._update(subject, last)
                    applied = revision
                await trio.sleep(_REST_FACTOR * max(trio.current_time() - began_s - 1, 0))

    async def _update(self, subject: str, last: _Listing) -> None:
        """Replace what the list last said about a person, without enrolling them or extending its life."""
        new, keys = None, last.keys
        if last.until_ms > self._ledger.time.now_ms():
            with trio.fail_after(REPLY_TIMEOUT_S), suppress(Rejected):
                if (listed := await self._custodian.listed_reader(subject)) is None:
                    return
                queued = QueuedReader(keys.organisation, keys.did, keys.account, listed) if listed.is_pending else None
                if self._naming is None or self._staff_keys.of(*await self.key_names("", subject)).did == keys.did:
                    until_ms = min(last.until_ms, listed.until_ms or FOREVER_MS)
                    new = replace(last, role=listed.role, until_ms=until_ms, queued=queued)
        if self._last_listings.get(subject) is last:
            del self._last_listings[subject]
            self._last_listings.update({} if new is None else {subject: new})

    async def _listing(self, caller: Bearer) -> tuple[int, _Listing]:
        """Return when to ask again, and what the staff list says about a caller, or else what it last said."""
        now_ms, last = self._ledger.time.now_ms(), self._last_listings.get(caller.subject)
        if last is None or last.until_ms <= now_ms or last.role in _PRIVILEGED_ROLES:
            return self._with_expiry(await self._sign_in(caller, inf))
        if not self._is_service_down:
            with suppress(Unavailable, PeerFault, trio.TooSlowError):
                return self._with_expiry(await self._sign_in(caller, REPLY_TIMEOUT_S))
        if last.queued is not None:  # The person may have been resumed since, and then suspended by hand.
            listed = structs.replace(last.queued.listed, is_returning=False)
            last = replace(last, queued=structs.replace(last.queued, listed=listed))
        return min(last.until_ms, self._ledger.time.now_ms() + _RETRY_MS), last

    def _with_expiry(self, listing: _Listing) -> tuple[int, _Listing]:
        valid_ms = _LISTED_MS if listing.queued is None else _RETRY_MS
        return min(listing.until_ms, self._ledger.time.now_ms() + valid_ms), listing

    async def _sign_in(self, caller: Bearer, timeout_s: float) -> _Listing:
        """Look a caller up in the staff list, and have the chain brought into line with it."""
        kind: StaffKind = "service" if caller.is_service else "practitioner"
        try:
            with trio.fail_after(timeout_s):
                listed = await self._custodian.listed_reader(caller.subject)
            names = await self.key_names(caller.issuer, caller.subject)
            keys = self._staff_keys.of(*names)
            enrol = partial(self.enrol, keys, caller.subject, self._staff_keys.attestation(*names), kind)
            listing = await (_at_older_service(keys, enrol) if listed is None else self._in_line(keys, listed, enrol))
        except Rejected as error:
            self._last_listings.pop(caller.subject, None)
            self._listings.forget((caller.subject, self._revision))  # The journal's sender may be the first to hear.
            if error.code in (Code.E_ROLE, Code.E_SUSPENDED):
                raise RequestError(NOT_ENROLLED if error.code is Code.E_ROLE else SUSPENDED) from error
            raise
        self._last_listings[caller.subject] = listing = replace(listing, names=names)
        return listing

    async def _in_line(self, keys: PersonKeys, listed: ListedReader, enrol: "_Enrol") -> _Listing:
        """Enrol a person if the chain differs from the list. Somebody who is registered goes on if that must wait."""
        queued, now_ms = QueuedReader(keys.organisation, keys.did, keys.account, listed), self._ledger.time.now_ms()
        listing = _Listing(keys, listed.role, min(now_ms + AGE_MS_MAX, listed.until_ms or FOREVER_MS))
        state, found = await self._state(CURRENT_S), None
        if state is not None and not listed.is_pending and not _needs_enrolment(queued, now_ms, state):
            return listing
        if state is not None and identity_of(keys.did, state) is None:
            async with self._enrolling:
                found = await enrol()
        else:
            with (
                trio.move_on_after(inf if state is None else _QUEUE_WAIT_S) as queueing,
                suppress(Unavailable, PeerFault),
            ):
                async with self._enrolling:
                    queueing.deadline = inf
                    found = await enrol()
        if found is None or found.is_waiting:
            return replace(listing, queued=queued)
        if self._copy is not None:
            await self._copy.catch_up()
            if not self._copy.is_live:
                await self._copy.consult_custodian()
        return listing

    async def enrol(
        self, keys: PersonKeys, subject: str, attestation: bytes, kind: StaffKind = "practitioner"
    ) -> EnrolledReply:
        """Register a person on the chain. Raises Rejected(E_ROLE) if they are not on the staff list."""
        expires_ms, chain = self._ledger.time.now_ms() + _SIGNED_FOR_MS, self._ledger.founding.chain
        cosigner = await self.organisation_key()
        return await self._custodian.enrol(subject, keys, attestation, cosigner, chain, expires_ms, kind)

    async def organisation_key(self) -> AccountKey:
        """Return the organisation's current account key, which may be rotated while the gateway runs."""
        if (own := await self._organisation()) is not None:
            self._organisation_key = own.account
        return self._organisation_key

    async def _organisation(self) -> Organisation | None:
        """Return the organisation's own row, or None if nobody can supply it."""
        key = state_keys.organisation(self._custodian.organisation)
        with suppress(P2PLedgerError):
            state = await self._state(0)
            if (data := await self._ledger.current(key) if state is None else state.get(key)) is not None:
                return decode(Organisation, data, limits.STATE_VALUE_BYTES_MAX)
        return None


_Enrol: TypeAlias = Callable[[], Awaitable[EnrolledReply]]


async def _at_older_service(keys: PersonKeys, enrol: _Enrol) -> _Listing:
    """Sign in at a service of release 0.4.0 or earlier, which does not say what it has queued."""
    found = await enrol()
    if found.is_waiting:
        raise RequestError(NO_LEDGER)
    return _Listing(keys, found.role, found.until_ms)


def _needs_enrolment(queued: QueuedReader, now_ms: int, state: StateView) -> bool:
    """Return whether a person has other keys now, or a credential that differs from the list or is due for renewal."""
    listed = queued.listed
    ends_ms = next((one.valid_to_ms for one in credentials_of(queued.did, state) if one.role == listed.role), 0)
    is_due = ends_ms != listed.until_ms and not now_ms + RENEWED_MS <= ends_ms <= (listed.until_ms or FOREVER_MS)
    return is_due or listed.did != queued.did or bool(queued.writes(now_ms, state))
