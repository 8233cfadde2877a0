"""Format and parse `did:p2pl` identifiers (W3C DID Core), which name an identity or organisation outside its chain.

    did:p2pl:<chain>:<id>          chain: 64 hexadecimal digits; id: 16 bytes in base32, 26 characters
    did:p2pl:<chain>:<id>#key-2    its second signing key; #box-2 is the encryption key that came with it

A DID is all lower case and has exactly one valid spelling. The id is random or derived from secrets, so it reveals
nothing about the person, and a patient has a different one at each custodian.
"""

import base64
import re
from dataclasses import dataclass

from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Bytes16, ChainId

_FORM = re.compile(r"did:p2pl:([0-9a-f]{64}):([a-z2-7]{26})(?:#(key|box)-([1-9][0-9]{0,9}))?")


@dataclass(frozen=True, slots=True)
class Did:
    """The id of an identity or organisation, together with the chain on which it is registered."""

    chain: ChainId
    id: Bytes16

    def __str__(self) -> str:
        return f"did:p2pl:{self.chain.hex()}:{base64.b32encode(self.id).decode().rstrip('=').lower()}"

    def key_url(self, number: int) -> str:
        """Return the DID URL of the signing key with this number, counted from 1."""
        return f"{self}#key-{number}"

    def box_url(self, number: int) -> str:
        """Return the DID URL of the encryption key that came with signing key `number`."""
        return f"{self}#box-{number}"


def parse_did(text: str) -> Did:
    """Parse a DID. Raises InvalidInput for another DID method, a fragment or a non-canonical spelling."""
    did, number = _parsed(text)
    if number:
        raise InvalidInput(f"{text!r} names a key, not an identity; the DID is {did}")
    return did


def parse_key_url(text: str) -> tuple[Did, int]:
    """Parse the DID URL of a signing key into the DID and the key's number. Raises InvalidInput."""
    did, number = _parsed(text)
    if text != did.key_url(number):
        raise InvalidInput(f"{text!r} is not the DID URL of a signing key, such as {did.key_url(1)}")
    return did, number


def _parsed(text: str) -> tuple[Did, int]:
    """Return the DID and the number of the key in its fragment, which is 0 if there is no fragment."""
    match = _FORM.fullmatch(text)
    if match is None:
        raise InvalidInput(
            f"{text[:120]!r} is not a DID of the form did:p2pl:<64 hexadecimal digits>:<26 characters of base32>"
        )
    identifier = base64.b32decode(match[2].upper() + "======")
    did = Did(ChainId(bytes.fromhex(match[1])), Bytes16(identifier))
    if not text.startswith(str(did)):  # The last character has two unused bits, which must be zero.
        raise InvalidInput(f"{text!r} is not in canonical form; write it as {did}")
    return did, int(match[4] or 0)
