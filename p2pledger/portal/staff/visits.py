"""Let a patient consent during a visit: make a clinician's QR code, and find the consents that are given through it.

The patient's phone cannot reach this internal server, so the two meet on the chain. The code carries a random secret,
from which the phone derives the id and the salt of its consent at each custodian. This server looks those ids up.
Without the secret, they cannot be linked. `web/src/core/visit.ts` is the other side.
"""

import secrets
from collections.abc import Mapping
from dataclasses import dataclass

import msgspec
import trio

from p2pledger.custodian.staff.console_key import console_key
from p2pledger.custodian.staff.credentials import personal_group
from p2pledger.health import state_keys
from p2pledger.health.consent.contracts import ActorOpening, actor_commit, decode_consent
from p2pledger.portal.staff.organisation import Employer
from p2pledger.portal.staff.sign_in import SignedIn
from p2pledger.portal.staff.vault_client import open_vault_session
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import Domain, signed_bytes, tagged_hash
from p2pledger.primitives.errors import Code, P2PLedgerError, Rejected
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.records.wire.portal_wire import CardCheckReply, CheckCard, SignedName

_VAULT_S = 3.0
"""How long to wait for a vault. One that is down must not delay the charts that other hospitals can already open."""


class VisitConsent(msgspec.Struct, frozen=True, rename="camel"):
    """A consent that a patient has given through a visit's code."""

    pid: str
    hospital: str
    hospital_id: str
    problem: str | None
    """Why the chart cannot be opened yet, or None if it can."""


def consent_of_visit(secret: bytes, custodian: bytes) -> tuple[bytes, bytes]:
    """Return the id of the consent that a visit leads to at one custodian, and the salt that names its reader."""
    identifier, salt = (tagged_hash(Domain.VISIT, encode((secret, custodian, part))) for part in ("id", "salt"))
    return identifier[:16], salt


@dataclass(frozen=True, slots=True)
class Visits:
    """Starts visits and finds their consents. Nothing is stored: the clinician's browser keeps the secret."""

    employer: Employer
    vaults: Mapping[bytes, VaultAddress]

    async def begin(self, person: SignedIn) -> tuple[bytes, SignedName]:
        """Return what a new code contains: its secret, and the clinician's name and personal group, signed."""
        wallet, chain = self.employer.wallet(), self.employer.ledger().founding.chain
        named = (wallet.organisation, await self._group(person), person.name)
        signature = wallet.account.sign(signed_bytes(Domain.STAFF_NAME, chain, encode(named)))
        return secrets.token_bytes(16), SignedName(*named, signature)

    async def consents(self, person: SignedIn, secret: bytes) -> list[VisitConsent]:
        """Return the consents that were given to this person through the code with this secret. Raises Unavailable."""
        ledger, found = self.employer.ledger(), []
        handle = await self._group(person)
        for custodian, (name, _) in (await ledger.organisations()).items():
            consent_id, salt = consent_of_visit(secret, custodian)
            pid = await ledger.current(state_keys.consent_pid(consent_id))
            data = pid and await ledger.current(state_keys.consent(pid, consent_id))
            reader = actor_commit(ActorOpening(salt, "group", handle))
            if pid and data and reader in decode_consent(data).terms.actor_commits:
                problem = await self._problem(custodian, CheckCard(pid, consent_id))
                found.append(VisitConsent(pid.hex(), name, custodian.hex(), problem))
        return found

    async def _group(self, person: SignedIn) -> bytes:
        if (employee := await self.employer.employee(person.subject)) is None:
            raise Rejected(Code.E_ROLE, "you have no current role on the staff list")
        return personal_group(self.employer.wallet().custodian, employee.original_names[0])

    async def _problem(self, custodian: bytes, check: CheckCard) -> str | None:
        """Return why the chart cannot be opened yet, or None once the custodian's vault has the consent card.

        Requesting records before then would put a denial into the patient's log.
        """
        if custodian not in self.vaults:
            return "this server does not know its vault; your operator names it in --vault"
        key, chain = console_key(self.employer.wallet().custodian), self.employer.ledger().founding.chain
        try:
            with trio.fail_after(_VAULT_S):
                async with open_vault_session(self.vaults[custodian], key, chain) as vault:
                    is_kept = (await vault.ask(check, CardCheckReply)).is_kept
        except P2PLedgerError, trio.TooSlowError:
            return "its vault service does not answer"
        return None if is_kept else "waiting for the patient's phone to deliver the permission"
