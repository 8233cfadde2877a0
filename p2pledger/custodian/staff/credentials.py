"""Issue, renew and revoke the credentials of an organisation's staff, following its staff list."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.reads.deciding_state import own_row
from p2pledger.custodian.staff.list_rows import folded_subject
from p2pledger.custodian.staff.staff_list import ListedPerson
from p2pledger.health import state_keys
from p2pledger.health.identity.credentials import Credential, CredentialRevoke, Group
from p2pledger.health.identity.personal_groups import personal_handle
from p2pledger.health.vocabulary import Role
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import Bytes16
from p2pledger.wallet.consents import issue_credential
from p2pledger.wallet.keyring import Custodian

CREDENTIAL_MS = 30 * DAY_MS
RENEWED_MS = 5 * DAY_MS
"""How long before its expiry a credential is renewed."""
BACKDATE_MS = 60_000
"""Credentials are backdated by this much, to allow for clock skew."""
_RECHECK_MS = 60_000
"""How soon to check again if the chain has a credential that our node does not show yet, or that is expiring."""


def personal_group(custodian: Custodian, subject: str) -> Bytes16:
    """Return the handle of the group that contains all identities of the person who had this account name first."""
    return personal_handle(custodian.organisation, custodian.derived(encode(("person", folded_subject(subject)))))


def may_break_glass(held: Credential) -> bool:
    """Return whether a credential has a group whose members may break the glass."""
    return any(group.is_break_glass for group in held.groups)


@dataclass(frozen=True, slots=True)
class StaffCredentials:
    """The issuer of one organisation's credentials."""

    ledger: Callable[[], LedgerClient]
    custodian: Custodian

    async def issue_or_renew(self, did: bytes, employee: ListedPerson, now_ms: int) -> int:
        """Issue or renew a person's credential if needed, and return when to check again. Raises like `submit`."""
        ends_ms = min(now_ms + CREDENTIAL_MS, employee.until_ms or 2**62)
        groups = self.groups(employee)
        mark = employee.mark(did) if employee.mark else None
        new = issue_credential(did, employee.role, now_ms - BACKDATE_MS, ends_ms, groups=groups, licence_commit=mark)
        held = await self._held(did, employee.role)
        if held is None or not held.is_valid(now_ms):
            try:
                await self.ledger().submit(new)
            except Refused as error:
                if error.code is not Code.E_DUP:
                    raise
                return now_ms + _RECHECK_MS
        elif (
            held.valid_to_ms - now_ms < RENEWED_MS < ends_ms - now_ms
            or held.groups != new.groups
            or mark not in (None, held.licence_commit)
            or held.valid_to_ms > ends_ms
        ):
            await self.ledger().submit(CredentialRevoke(new.subject, new.role), new)
        else:
            ends_ms = held.valid_to_ms
        return min(ends_ms, now_ms + DAY_MS)

    async def is_withdrawn(self, did: bytes, employee: ListedPerson) -> bool:
        """Return whether the chain has revoked a person's listed role, or has it without the glass."""
        if (held := await self._held(did, employee.role)) is None:
            return False
        return held.revoked is not None or (employee.emergency is not None and not may_break_glass(held))

    def groups(self, employee: ListedPerson) -> tuple[Group, ...]:
        """Return the groups that a person's credential should have."""
        handles = dict.fromkeys(personal_group(self.custodian, name) for name in employee.original_names)
        return (*self._groups(employee), *(Group(handle, False) for handle in handles))

    async def revoke(self, did: bytes, role: Role) -> None:
        """Revoke the credential for a role that a person no longer has. Raises like `submit`."""
        with suppress(Refused):  # The person has no such credential, or it has already ended.
            await self.ledger().submit(CredentialRevoke(Bytes16(did), role))

    async def _held(self, did: bytes, role: Role) -> Credential | None:
        data = await own_row(self.ledger(), state_keys.credential(did, role))
        return None if data is None else decode(Credential, data, limits.STATE_VALUE_BYTES_MAX)

    def _groups(self, employee: ListedPerson) -> Sequence[Group]:
        if employee.emergency is None:
            return ()
        return (Group(self.custodian.derived(encode(("group", employee.emergency))), True),)
