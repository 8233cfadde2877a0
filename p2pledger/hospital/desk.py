"""Find the patient and the clerk for work at the registration desk, enrolling them through the gateway if necessary.

The `patient` commands import this module for their help, so it imports the rest only when needed.
"""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from p2pledger.custodian.patients.patient_ids import table_value
from p2pledger.primitives.errors import Code, InvalidInput, Rejected, Unavailable
from p2pledger.sdk.connector import Connector

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.custodian.patients.desk import PaperForm, PatientDesk
    from p2pledger.gateway.wiring import GatewaySetup
    from p2pledger.health.fhir.spans import ExtractedResource
    from p2pledger.records.wire.enrolment_wire import PatientEntry
    from p2pledger.wallet.keyring import PersonKeys

T = TypeVar("T")
_SIGNED_FOR_MS = 600_000


@dataclass(frozen=True, slots=True)
class NamedPatient:
    """The patient whom a command's argument names."""

    pid: bytes
    resource: Mapping[str, Any]
    """The Patient resource if the argument was `Patient/ID`; otherwise empty."""


@dataclass(frozen=True, slots=True)
class Desk:
    """The organisation's home, and its gateway's folder if one was given."""

    connection: Connector
    gateway: Path | None

    def run(self, work: "Callable[[PatientDesk], Awaitable[T]]") -> T:
        """Run `work` with the organisation's desk."""
        from p2pledger.custodian.patients.desk import PatientDesk
        from p2pledger.custodian.service.database import open_tables

        wallet = self.connection.organisation()
        tables = open_tables(self.connection.home(), wallet.custodian)

        async def opened(ledger: "LedgerClient") -> T:
            await ledger.update_epochs()
            return await work(PatientDesk(tables, ledger, wallet.custodian))

        return self.connection.ask(wallet.account, opened)

    def patient(self, text: str) -> NamedPatient:
        """Look up `Patient/ID`, `SYSTEM|VALUE`, a number or a pid. Raise InvalidInput unless one patient has it."""
        from p2pledger.custodian.patients.directory import TypedNumber

        number = TypedNumber.parse(text)
        if text.startswith("Patient/") and number.system is None:
            return self._upstream_patient(text.removeprefix("Patient/"))
        pid = self.run(lambda desk: desk.find(number))
        if self.gateway is not None and number.pid is None and (pid is None or number.system is None):
            self._enrol_by_number(number.system, number.value)
            pid = self.run(lambda desk: desk.find(number))
        if pid is None:
            raise InvalidInput(
                f"{text!r} is not enrolled at this organisation. Check the spelling, or give Patient/ID and --gateway"
            )
        return NamedPatient(pid, {})

    def _enrol_by_number(self, system: str | None, value: str) -> None:
        """Enrol the FHIR server's patients who have a number, in case the gateway has not seen them yet."""
        import trio

        from p2pledger.gateway.wiring import upstream_patients
        from p2pledger.service.http.errors import RequestError

        async def look(setup: "GatewaySetup") -> None:
            async with upstream_patients(setup) as patients:
                if patients is not None:
                    await patients.enrol_by_number(system, value)

        try:
            trio.run(look, self._setup("a number"))
        except RequestError as ended:
            raise Unavailable(f"cannot search the FHIR server: {ended.reason or ended.fault.text}") from ended

    def identifier(self, text: str) -> tuple[str, str]:
        """Parse `Patient/ID` or `SYSTEM|VALUE`, without looking it up. Raises InvalidInput."""
        system, bar, value = text.rpartition("|")
        if bar:
            return system, value
        if not text.startswith("Patient/"):
            raise InvalidInput(f"identifier {text!r} must be Patient/ID or SYSTEM|VALUE")
        return self._setup(text).people, table_value(text.removeprefix("Patient/"))

    def _upstream_patient(self, patient: str) -> NamedPatient:
        """Find a patient by FHIR id, enrolling them if the gateway has not seen them yet."""
        setup = self._setup(f"Patient/{patient}")
        found = self._read_upstream(setup, patient)
        pid = self.run(lambda desk: desk.find((setup.people, table_value(patient))))
        if pid is None and found is not None:
            self.run(lambda desk: desk.registry.require_no_hold())
        if pid is None:
            raise InvalidInput(f"neither the upstream server nor the identifier table has Patient/{patient}")
        return NamedPatient(pid, {} if found is None else found[0].resource)

    def upstream_entry(self, patient: str) -> "tuple[tuple[str, str], PatientEntry]":
        """Return a FHIR id as an identifier, and what enrolment needs of its Patient. Raises InvalidInput."""
        setup = self._setup(f"Patient/{patient}")
        found = self._read_upstream(setup, patient)
        if found is None:
            raise InvalidInput(f"the upstream server has no Patient/{patient}, or this gateway enrols no patients")
        return (setup.people, patient), found[1]

    def _read_upstream(self, setup: "GatewaySetup", patient: str) -> "tuple[ExtractedResource, PatientEntry] | None":
        import trio

        from p2pledger.gateway.people.enrolment import entry_of
        from p2pledger.gateway.wiring import upstream_patients
        from p2pledger.service.http.errors import RequestError

        async def look() -> "tuple[ExtractedResource, PatientEntry] | None":
            async with upstream_patients(setup) as patients:
                found = None if patients is None else await patients.read(patient)
                if patients is not None and found is not None:
                    await patients.enrol_at_first_sight(patient)
            return None if patients is None or found is None else (found, entry_of(found, patients.upstream.base))

        try:
            return trio.run(look)
        except RequestError as ended:
            raise Unavailable(f"cannot read Patient/{patient}: {ended.reason or ended.fault.text}") from ended

    def clerk(self, subject: str | None, wallet: Path | None) -> "PersonKeys | None":
        """Return the keys of the clerk in --clerk or --clerk-wallet, or None if neither was given."""
        from p2pledger.wallet.keyring import Wallet

        if subject is not None and wallet is not None:
            raise InvalidInput("use either --clerk or --clerk-wallet")
        if wallet is not None:
            return Wallet.load(wallet, self.connection.session.ask_passphrase).at(
                self.connection.home().card.organisation
            )
        return None if subject is None else self._listed_clerk(subject)

    def form(self, document: Path, clerk: str | None, clerk_wallet: Path | None) -> "PaperForm":
        """Return the hash of the scan in --document, with the keys of the clerk who vouches for it."""
        import hashlib

        from p2pledger.custodian.patients.desk import PaperForm
        from p2pledger.primitives.ids import Bytes32

        try:
            with document.open("rb") as file:
                digest = hashlib.file_digest(file, "sha256").digest()
        except OSError as error:
            raise InvalidInput(f"cannot read --document {document}: {error.strerror}") from error
        if digest == hashlib.sha256().digest():
            raise InvalidInput(f"--document {document} is empty; give the scan of the signed form")
        persona = self.clerk(clerk, clerk_wallet)
        if persona is None:
            raise InvalidInput("a clerk must vouch for the form: use --clerk SUBJECT or --clerk-wallet FILE")
        return PaperForm(Bytes32(digest), persona)

    def _listed_clerk(self, subject: str) -> "PersonKeys":
        """Return the keys that the gateway uses for somebody on the staff list, registering them if necessary."""
        import trio

        from p2pledger.gateway.wiring import open_custodian_client, staff_key_names

        setup = self._setup("--clerk")
        keys, named = setup.staff_keys(), trio.run(staff_key_names, setup, subject)
        persona = keys.of(*named)

        async def register(desk: "PatientDesk") -> None:
            ledger = desk.ledger
            chain, expires_ms = ledger.founding.chain, ledger.time.now_ms() + _SIGNED_FOR_MS
            async with open_custodian_client(setup) as office:
                reply = await office.enrol(
                    subject, persona, keys.attestation(*named), ledger.account, chain, expires_ms
                )
            if reply.is_waiting:
                raise Unavailable("the chain has not registered the clerk yet; try again, or run 'p2pledger doctor'")

        try:
            self.run(register)
        except Rejected as error:
            if error.code is Code.E_ROLE:
                raise InvalidInput(f"--clerk {subject!r}: {error.detail}") from error
            raise
        return persona

    def _setup(self, needed_for: str) -> "GatewaySetup":
        from p2pledger.hospital.derived import own_gateway

        if (folder := self.gateway or own_gateway(self.connection.home())) is None:
            raise InvalidInput(f"{needed_for} needs the gateway's folder: add --gateway FOLDER")
        from p2pledger.gateway.setup_loader import load_gateway_setup

        setup = load_gateway_setup(self.connection.session, folder)
        if setup.card.organisation != self.connection.home().card.organisation:
            raise InvalidInput(f"{folder} is a gateway of {setup.card.name}, not of this home's organisation")
        return setup
