"""Names of staff, signed by their employer. They never enter the chain; browsers check them against its key there."""

import csv
import re
from collections.abc import Iterable, Iterator
from typing import Annotated

from msgspec import Meta

from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import Domain, SigningKey, signed_bytes
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Bytes16, ChainId, Signature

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
    """The rows `id,name` of a CSV text; raises InvalidInput naming the row, never the person."""
    try:
        rows = [[cell.strip() for cell in row] for row in csv.reader(table.splitlines())]
    except csv.Error as error:
        raise InvalidInput(f"not a CSV table: {error}") from error
    for number, row in enumerate(rows, start=1):
        if not row:
            continue
        if len(row) != 2 or not re.fullmatch("[0-9a-fA-F]{32}", row[0]):
            raise InvalidInput(f"row {number} is not an id of 32 hexadecimal digits, a comma and a name")
        if not 0 < len(row[1]) <= NAME_CHARACTERS_MAX or not row[1].isprintable():
            raise InvalidInput(f"row {number}: a name has 1 to {NAME_CHARACTERS_MAX} printable characters")
        yield bytes.fromhex(row[0]), row[1]
