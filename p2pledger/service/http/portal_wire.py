"""Define the signed requests with which the portal reads an upstream server's records through the gateway."""

from typing import TYPE_CHECKING, Annotated

import trio
from msgspec import Meta
from starlette.requests import ClientDisconnect, Request

from p2pledger.health.consent.purposes import Purpose
from p2pledger.primitives.codec import Record, by_length, encode
from p2pledger.primitives.crypto import Domain, signed_bytes
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, ChainId, Signature

PORTAL_PATH = "/$portal"
PORTAL_REQUEST_BYTES_MAX = 64 * 1024
PEOPLE_TARGET = "$people"
"""The target whose reply is the identifier system of the gateway's patient ids."""
READER_TARGET = "$reader"
"""The target whose reply is an employee's key at the gateway, or 204 if the gateway limits what they see."""
SOURCES_TARGET = "$sources"
"""The target whose reply is the ids of the members whose records the gateway adds to those of its upstream server.

Ours is among them if it serves our vault. Gateways of release 0.3.0 answer with status 400.
"""
ENROL_TARGET = "$enrol?"
"""Followed by a percent-encoded `SYSTEM|VALUE` or value, it enrols the upstream server's patients who have that number.

It also follows their merge links. A pid stands for all of her numbers. The reply says nothing about anybody. Gateways
of release 0.4.0 answer with status 400.
"""
LINKS_TARGET = "$links?"
"""Followed by the encoded identifiers of each of a patient's identities, in hex, it gets `ServerPatients`.

They are her Patients and those linked with them. This needs neither the vault service nor a database. Only
`ORGANISATION_ITSELF` may ask. Gateways of release 0.4.0 answer with status 400.
"""
VERIFIED_CALLER = "p2pledger.caller"
"""The key under which the ASGI scope holds a caller who authenticated with a signature instead of a token."""
VERIFIED_COSIGNER = "p2pledger.cosigner"
"""The key under which it holds the colleague who has confirmed that caller's read in the staff console."""
Target = Annotated[
    str,
    Meta(
        max_length=32_768,
        pattern=r"^(\$people|\$reader|\$sources|\$(enrol|links)\?[!-~]+"
        r"|[A-Z][A-Za-z]+(/[A-Za-z0-9._-]+(/\$everything)?)?(\?[!-~]*)?)\Z",
    ),
]
"""A read or a search, relative to the gateway's base URL."""


class PortalStaff(Record, frozen=True):
    """The signed-in employee for whom the organisation's staff server asks."""

    subject: str
    purpose: Purpose
    reason: str | None
    second_factor_s: U64 | None


ORGANISATION_ITSELF = PortalStaff("", "HOPERAT", None, None)
"""Stands for the organisation's own services, in requests whose answers no employee gets to see."""


class PortalRead(Record, frozen=True):
    """One read at one organisation's gateway."""

    organisation: Bytes16
    target: Target
    expires_ms: U64
    staff: PortalStaff | None
    """The employee who is reading, or None if a patient asks for their own records."""

    def to_sign(self, chain: ChainId) -> bytes:
        """Return the bytes that the signature covers."""
        return signed_bytes(Domain.PORTAL_READ, chain, encode(self))


class PortalColleague(Record, frozen=True):
    """The colleague who has agreed, in the staff console, to sign an employee's reads of one chart too."""

    subject: str
    patient: str
    """The patient's id at the gateway."""
    second_factor_s: U64


class CosignedPortalRead(PortalRead, frozen=True):
    """An employee's read that a colleague signs too. Gateways of release 0.3.0 answer with status 400."""

    colleague: PortalColleague


if TYPE_CHECKING:
    _AnyRead = PortalRead
else:
    _AnyRead = by_length(PortalRead, CosignedPortalRead)


class SignedPortalRead(Record, frozen=True):
    """A read that is signed by the patient or, for staff, by the organisation."""

    read: _AnyRead
    account: AccountKey
    signature: Signature


class PortalAnswer(Record, frozen=True):
    """The FHIR interface's response. For a patient, its encoding is encrypted to the patient's box key."""

    status: int
    body: bytes


PORTAL_BODY_S = 10.0


async def portal_body(request: Request, bytes_max: int = PORTAL_REQUEST_BYTES_MAX) -> bytes:
    """Read a signed request. Raises InvalidInput if it is too large, too slow or cut off."""
    body = b""
    try:
        with trio.fail_after(PORTAL_BODY_S):
            async for piece in request.stream():
                body += piece
                if len(body) > bytes_max:
                    raise InvalidInput(f"the request is larger than the limit of {bytes_max} bytes")
    except (trio.TooSlowError, ClientDisconnect) as error:
        raise InvalidInput("the request did not arrive completely") from error
    return body
