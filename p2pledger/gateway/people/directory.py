"""Define the interface through which the gateway looks up staff and patients, in a member's tables or in a wallet."""

from collections.abc import Sequence
from typing import Protocol

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.client import CustodianClient
from p2pledger.gateway.people.staff_readers import Practitioner
from p2pledger.gateway.precheck.chart import Chart
from p2pledger.gateway.precheck.requester import Cosigner
from p2pledger.service.http.auth.tokens import Bearer


class PeopleDirectory(Protocol):
    """Identifies callers and patients, and fetches the state that decides access to a chart."""

    @property
    def custodian(self) -> CustodianClient:
        """The client of the custodian service."""

    @property
    def ledger(self) -> LedgerClient:
        """A ledger client that signs as the gateway, or as the patient who runs it."""

    @property
    def people(self) -> str:
        """The identifier system of the patients' FHIR ids."""

    async def member(self, caller: Bearer) -> Practitioner:
        """Return the member of staff whom a token identifies. Raises RequestError."""

    async def reader(self, caller: Bearer) -> Practitioner:
        """Return the person whose keys are used to read a vault for this caller. Raises RequestError."""

    def cosigner(self, subject: str) -> Cosigner:
        """Return the cosigner for a member of staff who breaks the glass. Raises RequestError."""

    async def pid(self, patient: str) -> bytes | None:
        """Return the pid for one of our FHIR ids, or None if there is no such patient."""

    async def pid_at(self, custodian: bytes, system: str, patient: str) -> bytes | None:
        """Return the pid at a custodian of the patient with this identifier, or None if there is no such patient."""

    async def identifiers(self, token: str) -> tuple[tuple[str, str], ...]:
        """Return all (system, value) identifiers of the patient who has the given one, written `SYSTEM|VALUE`."""

    async def holders(self, token: str) -> Sequence[Sequence[str]]:
        """Return our FHIR ids of each patient who has an identifier, including those of her merged charts."""

    async def chart(self, pid: bytes) -> Chart:
        """Return the state that currently decides access to a patient's records."""
