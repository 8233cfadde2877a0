"""Sign and read lists of staff names, so that the portal can show who accessed a record.

The names never go on the chain. The employer signs them, and browsers verify them with the employer's key on the chain.
"""

import re
from collections.abc import Iterable, Iterator

from p2pledger.custodian.staff.names import name_statement
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import ChainId
from p2pledger.primitives.table import read_rows
from p2pledger.records.wire.privacy_wire import NAME_CHARACTERS_MAX, StaffName

__all__ = ["FILE_BYTES_MAX", "NAME_CHARACTERS_MAX", "StaffName", "people_in", "read_names", "sign_names"]

FILE_BYTES_MAX = 32 * 1024 * 1024


def sign_names(employer: SigningKey, organisation: bytes, chain: ChainId, people: Iterable[tuple[bytes, str]]) -> bytes:
    """Sign each (did, name) with the employer's key, and return the file that `read_names` parses."""

    def signed(did: bytes, name: str) -> StaffName:
        return StaffName(organisation, did, name, employer.sign(name_statement(chain, (organisation, did), name)))

    return encode(tuple(signed(did, name) for did, name in people))


def read_names(data: bytes) -> tuple[StaffName, ...]:
    """Parse a file of signed names, without verifying the signatures. Raises InvalidInput."""
    return decode(tuple[StaffName, ...], data, FILE_BYTES_MAX)


def people_in(table: str) -> Iterator[tuple[bytes, str]]:
    """Yield the rows `id,name` of a CSV table. Raises InvalidInput, which names the line but never the person."""
    for line, (person, name) in read_rows(table, "table of names", ("id", "name")):
        where = f"table of names, line {line}"
        if not re.fullmatch("[0-9a-fA-F]{32}", person):
            raise InvalidInput(f"{where}: an id must have 32 hexadecimal digits")
        if len(name) > NAME_CHARACTERS_MAX or not name.isprintable():
            raise InvalidInput(f"{where}: a name must have 1 to {NAME_CHARACTERS_MAX} printable characters")
        yield bytes.fromhex(person), name
