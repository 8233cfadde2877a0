"""The record of what names an organisation's patients and staff. `naming.py` compares settings with it."""

from msgspec.structs import replace

from p2pledger.custodian.service.database import ROW_BYTES_MAX, Rows
from p2pledger.custodian.staff.identity_rows import has_anybody_signed_in
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import StoreError
from p2pledger.records.wire.naming_wire import SignIn

TABLE = "naming"
_FORMAT = 1


class Service(Record, frozen=True):
    """The settings with which the staff servers, or the gateways with one key, last started."""

    name: str
    sign_in: SignIn
    key_issuer: str
    """The issuer from which a gateway derives the staff's keys. It stays when the identity provider changes."""
    overlay_system: str | None = None
    vault_system: str | None = None


class FhirServer(Record, frozen=True):
    """A server whose patient ids are an identifier system."""

    system: str
    addresses: tuple[str, ...] = ()
    is_declared: bool = False
    record_numbers: str | None = None
    """The system of the numbers by which its patients are recognised as those of the other servers."""


class Naming(Record, frozen=True):
    """What names one organisation's people. Identifier systems have no trailing slash."""

    is_upgraded: bool
    """Whether staff had signed in before this was recorded, so that services may already disagree."""
    sign_ins: tuple[SignIn, ...] = ()
    """The ways to sign in. A person has the same account name in all of them."""
    services: tuple[Service, ...] = ()
    servers: tuple[FhirServer, ...] = ()
    adt_systems: tuple[tuple[str, str], ...] = ()
    """Each assigning authority that `adt.systems` has had, with its system."""
    typed_systems: tuple[str, ...] = ("",)
    """The systems under which the desk has filed numbers that were typed without one."""
    renamed_systems: tuple[tuple[str, str], ...] = ()
    """Old and new names. Admissions and the FHIR server rarely change to a new one on the same day."""

    @staticmethod
    def load(rows: Rows) -> "Naming":
        """Return the record, or an empty one. Raises StoreError."""
        data = rows.get(TABLE, b"")
        if data is None:
            return Naming(is_upgraded=has_anybody_signed_in(rows))
        if data[0] != _FORMAT:
            raise StoreError("the record of how people are named was stored by a newer release; upgrade this program")
        return decode(Naming, data[1:], ROW_BYTES_MAX)

    def store(self, rows: Rows) -> None:
        """Replace the record, unless it is unchanged."""
        if (data := bytes([_FORMAT]) + encode(self)) != rows.get(TABLE, b""):
            rows.put(TABLE, {b"": data})

    @property
    def server_systems(self) -> frozenset[str]:
        return frozenset(one.system for one in self.servers)

    def other_names(self, system: str) -> list[str]:
        """Return the earlier and later names of a system."""
        found = [system.removesuffix("/")]
        for name in found:
            found += {one for pair in self.renamed_systems if name in pair for one in pair} - {*found}
        return sorted(found[1:])

    def service(self, name: str) -> Service | None:
        return next((one for one in self.services if one.name == name), None)

    def server(self, system: str) -> FhirServer:
        """Return the server with this system, or a new one."""
        system = system.removesuffix("/")
        return next((one for one in self.servers if one.system == system), FhirServer(system))

    def with_service(self, service: Service) -> "Naming":
        return replace(self, services=tuple({one.name: one for one in (*self.services, service)}.values()))

    def with_server(self, server: FhirServer) -> "Naming":
        return replace(self, servers=tuple({one.system: one for one in (*self.servers, server)}.values()))

    def with_typed_system(self, system: str) -> "Naming":
        return replace(self, typed_systems=tuple(dict.fromkeys((*self.typed_systems, system.removesuffix("/")))))
