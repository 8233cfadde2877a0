"""The state keys of deployed programs.

| prefix | key                      | value                                     | readable by                      |
|--------|--------------------------|-------------------------------------------|----------------------------------|
| 0xC0   | name                     | Deployment                                | anybody                          |
| 0xC1   | hash (32)                | the encoded program, which is kept always | anybody                          |
| 0xC2   | name, 0, table, 0, key   | a row                                     | members, and the row's `owner`   |
| 0xC2   | name, 0, other keys      | indexes and trees (`contracts/tables.py`) | members                          |
| 0xC3   | name                     | the bytes that its rows take (8, BE)      | members                          |
| 0xC4   | number (8, BE)           | ContractProposal                          | members                          |
| 0xC5   | –                        | the names of the policies in force        | anybody                          |
| 0xC8   | all, live or templates   | a sorted list of deployments' names       | anybody                          |
| 0xC8   | `literal/`, name         | its program's hash when version 4 began   | members                          |
| 0xC9   | –                        | the numbers of the open proposals         | members                          |
| 0xCA   | organisation (16)        | its grants to readers (`readers.py`)      | members                          |

A reader whom an organisation has let read a contract may read that contract's keys under 0xC2 and 0xC3.
"""

import re

DEPLOYMENT = b"\xc0"
PROGRAM = b"\xc1"
ROW = b"\xc2"
SIZE = b"\xc3"
PROPOSAL = b"\xc4"
POLICIES = b"\xc5"
NAMES = b"\xc8all"
LIVE = b"\xc8live"
TEMPLATES = b"\xc8templates"
LITERAL = b"\xc8literal/"
PROPOSALS = b"\xc9"
READERS = b"\xca"
PUBLIC = (DEPLOYMENT, PROGRAM, POLICIES, NAMES, LIVE, TEMPLATES)

_OWNED_ROW = re.compile(ROW + rb"[^\0]+\0\w+\0[\x92-\x94]?\xc4\x10(.{16})", re.DOTALL)
"""The contract, the table, a compound key's array header if there is one, and a MessagePack string of 16 bytes."""


def deployment(name: str) -> bytes:
    return DEPLOYMENT + name.encode()


def program(digest: bytes) -> bytes:
    return PROGRAM + digest


def rows(name: str) -> bytes:
    """Return the prefix of all rows of a contract."""
    return ROW + name.encode() + b"\0"


def size(name: str) -> bytes:
    return SIZE + name.encode()


def literal(name: str) -> bytes:
    return LITERAL + name.encode()


def proposal(number: int) -> bytes:
    return PROPOSAL + number.to_bytes(8, "big")


def readers(organisation: bytes) -> bytes:
    return READERS + organisation


def contract_of(key: bytes) -> str | None:
    """Return the contract whose rows or size this key is about, or None."""
    return key[1:].partition(b"\0")[0].decode(errors="replace") if key[:1] in (ROW, SIZE) else None


def owner(key: bytes) -> bytes | None:
    """Return the Id with which a row's key begins, or None. The person with that id may read the row."""
    found = _OWNED_ROW.match(key)
    return None if found is None else found[1]
