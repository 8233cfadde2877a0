"""Give the staff consoles access to their organisation's node, keys, staff list and patient table."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

import structlog
import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.naming.gateway_addresses import gateway_bases
from p2pledger.custodian.patients.directory import Candidate, PatientDirectory, TypedNumber, only_one
from p2pledger.custodian.reads.deciding_state import copied_chain, own_row
from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.staff.accounts import StaffAccounts
from p2pledger.custodian.staff.list_file import StaffListReader
from p2pledger.custodian.staff.staff_list import ListedPerson, StaffList
from p2pledger.health import state_keys
from p2pledger.health.identity.directory import Identity, decode_identity
from p2pledger.health.vocabulary import Role
from p2pledger.moved import names_of
from p2pledger.portal.gateway_client import PortalGateway, UnknownRequest
from p2pledger.portal.gateway_enrolment import SIGNED_FOR_MS, GatewayEnrolment
from p2pledger.portal.staff.errors import Outage
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import AccountKey, Bytes16
from p2pledger.records.judge.chain_judge import CURRENT_S
from p2pledger.service.http.outgoing import NO_SETTINGS, Outgoing
from p2pledger.service.http.portal_wire import PortalRead, PortalStaff, SignedPortalRead
from p2pledger.service.role_limits import RoleLimits, stored_role_limits
from p2pledger.wallet.keyring import OrganisationWallet

_log = structlog.get_logger()
_FURTHER_S, _UNKNOWN_S = 3.0, 20.0
"""How long the FHIR server may take to add to the patients who have a number, and to find the first."""


@dataclass(frozen=True, slots=True)
class Employer:
    """The organisation that runs the staff consoles, with its node, keys, tables and staff list."""

    ledger: Callable[[], LedgerClient]
    """Returns a client of the organisation's own node that acts as the organisation."""
    wallet: Callable[[], OrganisationWallet]
    """Returns the organisation's current keys. The account key may be rotated at any time."""
    tables: Tables
    staff_list: Path
    people: str = ""
    """The identifier system of the numbers that staff use most."""
    gateway: PortalGateway | None = None
    outgoing: Outgoing = NO_SETTINGS
    _reader: StaffListReader = field(default_factory=StaffListReader)

    async def staff(self) -> StaffList:
        """Return the staff list, or the last usable one while the file is unusable. Raise Unavailable."""
        now_ms = self.ledger().time.now_ms()
        return await trio.to_thread.run_sync(self._reader.usable, self.staff_list, self.tables, now_ms)

    async def employee(self, subject: str) -> ListedPerson | None:
        """Return the contract under which a person works now, or None. Raise Unavailable."""
        now_ms = self.ledger().time.now_ms()
        return await trio.to_thread.run_sync(self._reader.employee, self.staff_list, self.tables, subject, now_ms)

    async def contracts(self) -> dict[str, ListedPerson | None]:
        """Return the contract of each account that has signed in, unless its holder may have changed."""
        accounts = StaffAccounts(self.tables, await self.staff(), self.ledger().time.now_ms())
        return await trio.to_thread.run_sync(accounts.settle)

    async def is_deactivated(self, subject: str) -> bool:
        """Return whether the identity provider has deactivated this person, who may be an operator."""
        return await trio.to_thread.run_sync(self._reader.is_deactivated, self.tables, subject)

    async def wait_for_push(self, timeout_s: float) -> None:
        """Wait until the identity provider has changed a user or a group, or until the time is up."""
        await self._reader.wait_for_push(self.tables, timeout_s)

    async def identity(self, did: bytes) -> Identity | None:
        """Return the identity with this did according to the organisation's own node, or None."""
        chain, key = await copied_chain(self.ledger()), state_keys.identity(did)
        data = (None if chain is None else chain.state.get(key)) or await self.ledger().current(key)
        return decode_identity(data)

    async def is_suspended(self, did: bytes) -> bool:
        """Return whether the chain has suspended one of our staff's identities. Raises Unavailable."""
        identity = decode_identity(await own_row(self.ledger(), state_keys.identity(did), CURRENT_S))
        return identity is not None and identity.is_suspended

    async def role_limits(self, subject: str, role: Role) -> RoleLimits:
        """Return the limits within which a person may ask for records. Raises StoreError."""
        table = await trio.to_thread.run_sync(stored_role_limits, self.tables)
        return table.for_reader(subject, [role], self.ledger().time.now_ms())

    @property
    def directory(self) -> PatientDirectory:
        return PatientDirectory(self.tables, self.wallet().custodian, self.people)

    async def candidates(self, number: TypedNumber) -> list[Candidate]:
        """Return everybody who has a number, including patients of the FHIR server whom no gateway has seen yet.

        Raises Outage if nobody is found while that server cannot be asked.
        """
        found = await trio.to_thread.run_sync(self.directory.find, number)
        if self.gateway is None or number.pid is not None or (found and number.system is not None):
            return found
        try:
            with trio.fail_after(_FURTHER_S if found else _UNKNOWN_S), suppress(UnknownRequest):
                await self._enrolment().enrol(self.gateway, str(number), self.ledger().time.now_ms())
        except (Outage, trio.TooSlowError) as error:
            if not found:
                raise Outage(
                    f"this number cannot be looked up: {str(error) or 'the FHIR gateway is too slow'}"
                ) from error
        return await trio.to_thread.run_sync(self.directory.find, number)

    async def follow_links(self, pid: bytes) -> Sequence[bytes]:
        """Have the gateways look for a patient's merges, and return the duplicates whose bans hold too.

        Their failure is only logged, because an emergency must open while the gateway or the FHIR server is down.
        """
        if not (bases := await gateway_bases(self.tables, "" if self.gateway is None else self.gateway.base)):
            return ()
        linked, failure = await self._enrolment().follow_links(bases, self.outgoing, pid, self.ledger().time.now_ms())
        if failure:
            _log.warning("links_not_followed", reason=failure)
        return linked

    def _enrolment(self) -> GatewayEnrolment:
        wallet = self.wallet()
        return GatewayEnrolment(self.ledger().founding.chain, wallet.custodian, wallet.account, self.tables)

    def read_fields(self, target: str, staff: PortalStaff) -> tuple[Bytes16, str, int, PortalStaff]:
        """Return the fields of a `PortalRead` at our own gateway."""
        return Bytes16(self.wallet().organisation), target, self.ledger().time.now_ms() + SIGNED_FOR_MS, staff

    def signed(self, read: PortalRead) -> SignedPortalRead:
        """Sign a read as the organisation."""
        account = self.wallet().account
        return SignedPortalRead(
            read, AccountKey(account.public), account.sign(read.to_sign(self.ledger().founding.chain))
        )

    async def patient(self, text: str) -> Identity:
        """Look up a patient by number, `SYSTEM|VALUE` or pid. Raises Rejected(E_NOT_FOUND), or SeveralPatients."""
        number = TypedNumber.parse(text)
        pid = only_one(await self.candidates(number)) or number.pid
        found = None if pid is None else await self.identity(pid)
        if found is None or found.kind != "patient":
            raise Rejected(Code.E_NOT_FOUND, "no patient has this number or id")
        return found


__getattr__ = names_of(__name__)
