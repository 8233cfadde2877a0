"""Marks in access ids, by which the log shows that records left without a key release.

A gateway in front of a FHIR server hands records out by itself, so no validator reports anything about them. The log
line has no field for this, but the reader chooses the access id, on every protocol version. An id has one of five
forms, and `web/src/core/log.ts` reads them too:

    16 random bytes                             records in a vault, which need key shares
    GATEWAY, 12 random bytes                    a gateway hands the records out if the chain allows it
    OUTAGE, seconds (4 bytes), 8 random bytes   a gateway handed them out at that time, before the chain could decide
    LEASE, 12 random bytes                      a gateway may hand out records for a few minutes
    CLOSE, the same 12 bytes                    the end of that lease (see `health/access/leases.py`)

A late report of an access keeps the last 8 bytes of its id. A mark never changes a decision. It is the reader's own
signed statement, and can only admit that more was shown.
"""

import secrets

from p2pledger.health.access.leases import CLOSE, LEASE
from p2pledger.primitives.ids import Bytes16

GATEWAY, OUTAGE = b"p2gw", b"p2go"


def gateway_access_id() -> Bytes16:
    """Return a new id for an access to records that need no keys."""
    return Bytes16(GATEWAY + secrets.token_bytes(12))


def outage_access_id(access_id: bytes, shown_ms: int) -> Bytes16:
    """Return the id under which to report that the records of an access were shown before the chain decided."""
    if access_id.startswith(OUTAGE):
        return Bytes16(access_id)
    return Bytes16(OUTAGE + (shown_ms // 1000).to_bytes(4, "big") + stem_of(access_id))


def needs_no_keys(access_id: bytes) -> bool:
    """Return whether a gateway hands out the records of this access by itself."""
    return access_id.startswith((GATEWAY, OUTAGE, LEASE, CLOSE))


def shown_in_outage_ms(access_id: bytes) -> int | None:
    """Return when the records were shown, if that was before the chain could decide."""
    return int.from_bytes(access_id[4:8], "big") * 1000 if access_id.startswith(OUTAGE) else None


def stem_of(access_id: bytes) -> bytes:
    """Return the part of an id that an access shares with its late report."""
    return access_id[8:]
