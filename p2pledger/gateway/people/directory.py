"""The interface through which the gateway looks up staff and patients, in a member's tables or in a wallet."""

from typing import Protocol

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.client import CustodianClient
from p2pledger.gateway.people.member_directory import Practitioner
from p2pledger.gateway.precheck.chart import Chart
from p2pledger.gateway.precheck.requester import Colleague
from p2pledger.http.auth.tokens import Bearer


class PeopleDirectory(Protocol):
    """Who asks, who patients are, and what decides about their charts."""

    @property
    def custodian(self) -> CustodianClient:
        """Of the custodian."""

    @property
    def ledger(self) -> LedgerClient:
        """In the name of whoever runs the gateway."""

    @property
    def people(self) -> str:
        """The system of the patients' ids."""

    async def member(self, caller: Bearer) -> Practitioner:
        """Who of the staff it is. Raises RequestError."""

    async def reader(self, caller: Bearer) -> Practitioner:
        """With whose keys a vault is read for a caller. Raises RequestError."""

    def colleague(self, subject: str) -> Colleague:
        """Who signs as well when one of the staff breaks the glass. Raises RequestError."""

    async def pid(self, patient: str) -> bytes | None:
        """Of a patient by id; None for nobody."""

    async def pid_at(self, custodian: bytes, system: str, patient: str) -> bytes | None:
        """The same at any custodian."""

    async def identifiers(self, token: str) -> tuple[tuple[str, str], ...]:
        """All (system, value) of the patient with this one."""

    async def chart(self, pid: bytes) -> Chart:
        """What decides about a patient now."""
