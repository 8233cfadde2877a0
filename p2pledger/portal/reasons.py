"""Export the written reason for an emergency access, for the patient and the reviewer. The chain has only its
commitment.
"""

import json

from p2pledger.records.tickets import Ticket


def reason_file(ticket: Ticket, reason: str) -> bytes:
    """What opens the commitment. Its salt also tells which records were asked for; it opens none of them."""
    return json.dumps({"format": "p2pledger/reason/1", "salt": ticket.salt.hex(), "reason": reason}, indent=1).encode()
