"""The written reason of an emergency access, for its patient and its reviewer. The chain has a commitment to it."""

import json

from p2pledger.records.tickets import Ticket


def reason_file(ticket: Ticket, reason: str) -> bytes:
    """What opens the commitment. Its salt also tells which records were asked for; it opens none of them."""
    return json.dumps({"format": "p2pledger/reason/1", "salt": ticket.salt.hex(), "reason": reason}, indent=1).encode()
