"""Export the written reason for an emergency access, for the patient and the reviewer.

The chain has only a commitment to the reason.
"""

import json

from p2pledger.records.tickets import Ticket


def reason_file(ticket: Ticket, reason: str) -> bytes:
    """Return a JSON file with the reason and the salt, from which anybody can verify the commitment.

    The salt also lets its holder check which records were requested, but it decrypts none of them.
    """
    return json.dumps({"format": "p2pledger/reason/1", "salt": ticket.salt.hex(), "reason": reason}, indent=1).encode()
