"""An ADT receiver with a real database and no chain, and messages to send to it."""

from pathlib import Path

from p2pledger.custodian.adt.mllp import Frame
from p2pledger.custodian.adt.receiver import Receiver
from p2pledger.custodian.patients.deaths import DEATHS
from p2pledger.custodian.patients.enrolment import PatientRegistry
from p2pledger.custodian.patients.enrolment_rows import WAITING
from p2pledger.custodian.patients.reviews import undecided_reviews
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.health.consent.proxies import DeceasedMark
from p2pledger.home.config import AdtSection
from p2pledger.primitives.codec import decode
from p2pledger.primitives.errors import Unavailable
from p2pledger.wallet.keyring import Custodian

MRN, NATIONAL = "https://city.example/mrn", "urn:oid:2.999.1"
SYSTEMS = {"CITY": MRN, "2.999.1^NI": NATIONAL}


def _no_chain():
    raise Unavailable("the chain is down")


class Feed:
    def __init__(self, folder: Path, custodian=None, **settings):
        custodian = custodian or Custodian.of_box_seed(bytes(16), bytes(32))
        self.settings = AdtSection(**{"systems": SYSTEMS, "listen": "127.0.0.1:0", **settings})
        self.tables = Tables(folder / "office.db", custodian)
        self.patients = PatientRegistry(self.tables, _no_chain, custodian, wait_s=0)
        self.receiver = Receiver(self.settings, self.patients, self.tables, lambda: 1_800_000_000)

    async def send(self, data: str | bytes) -> list[list[str]]:
        """Return the fields of the acknowledgement's segments."""
        reply = await self.receiver.answer(Frame(data.encode() if isinstance(data, str) else data))
        return [segment.split("|") for segment in reply.decode("latin-1").rstrip("\r").split("\r")]

    async def code(self, data: str | bytes) -> str:
        """Return the acknowledgement code, followed by the error condition if there is one."""
        _, answer, *errors = await self.send(data)
        return answer[1] + "".join(error[3][:3] for error in errors)

    def count(self) -> int:
        return self.tables.count(WAITING)

    async def pid(self, number: str, system: str = MRN) -> bytes:
        """Return the pid of a patient who must already be enrolled."""
        before = self.count()
        pid = await self.patients.enrol([(system, number)])
        assert self.count() == before, f"{number!r} was not enrolled"
        return pid

    async def are_merged(self, one: str, other: str) -> bool:
        return await self.pid(other) in await self.patients.group(await self.pid(one))

    def reasons(self) -> list[str]:
        return sorted(one.reason for one in undecided_reviews(self.tables))

    async def is_deceased(self, number: str) -> bool:
        note = self.tables.get(DEATHS, await self.pid(number))
        return note is not None and decode(DeceasedMark, note, ROW_BYTES_MAX).is_deceased


def message(event: str, *segments: str, **header: str) -> str:
    """Return a message. A keyword such as `msh18` replaces that field of the header."""
    fields = ["MSH", "^~\\&", "HIS", "CITY", "LEDGER", "CITY", "20270115080000", "", f"ADT^{event}", "77", "P", "2.5.1"]
    fields += [""] * 6
    for name, value in header.items():
        fields[int(name.removeprefix("msh")) - 1] = value
    return "".join(f"{segment}\r" for segment in ("|".join(fields), f"EVN|{event}", *segments))


def pid(number: str, *, died: str = "", indicator: str = "", name: str = "Example^Pat", born: str = "") -> str:
    identifiers = number if "^" in number else f"{number}^^^CITY^MR"
    return f"PID|1||{identifiers}||{name}||{born}" + "|" * 22 + f"{died}|{indicator}"


def mrg(number: str) -> str:
    return f"MRG|{number}" if "^" in number else f"MRG|{number}^^^CITY^MR"
