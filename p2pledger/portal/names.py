"""Sign and read lists of staff names, so that the portal can show who accessed a record.

The names never go on the chain. The employer signs them, and browsers verify them with the employer's key on the chain.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Annotated

from msgspec import Meta

from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import Domain, SigningKey, signed_bytes
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Bytes16, ChainId, Signature
from p2pledger.primitives.table import read_rows

NAME_CHARACTERS_MAX = 100
FILE_BYTES_MAX = 32 * 1024 * 1024


class StaffName(Record, frozen=True):
    """An organisation says what one of its people is called."""

    organisation: Bytes16
    did: Bytes16
    name: Annotated[str, Meta(min_length=1, max_length=NAME_CHARACTERS_MAX)]
    signature: Signature


def sign_names(employer: SigningKey, organisation: bytes, chain: ChainId, people: Iterable[tuple[bytes, str]]) -> bytes:
    """The file that `read_names` reads."""

    def signed(did: bytes, name: str) -> StaffName:
        said = signed_bytes(Domain.STAFF_NAME, chain, encode((organisation, did, name)))
        return StaffName(organisation, did, name, employer.sign(said))

    return encode(tuple(signed(did, name) for did, name in people))


def read_names(data: bytes) -> tuple[StaffName, ...]:
    """Raises InvalidInput."""
    return decode(tuple[StaffName, ...], data, FILE_BYTES_MAX)


def people_in(table: str) -> Iterator[tuple[bytes, str]]:
    """The rows `id,name` of a CSV text; raises InvalidInput naming the line, never the person."""
    for line, (person, name) in read_rows(table, "table of names", ("id", "name")):
        where = f"table of names, line {line}"
        if not re.fullmatch("[0-9a-fA-F]{32}", person):
            raise InvalidInput(f"{where}: an id must have 32 hexadecimal digits")
        if len(name) > NAME_CHARACTERS_MAX or not name.isprintable():
            raise InvalidInput(f"{where}: a name must have 1 to {NAME_CHARACTERS_MAX} printable characters")
        yield bytes.fromhex(person), name
