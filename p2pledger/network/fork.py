"""Answer one request differently for clients of releases 0.2.0 and 0.3.0, without knowing which of the two has asked.

Both releases send the same bytes. Their libraries also read alike: they deliver all replies of one TLS record before
the caller runs, and the last reply with the caller's id counts. They differ in one respect. At a reply of a type that
is new in 0.3.0, release 0.2.0 stops reading and reconnects for its next request, while 0.3.0 skips it if nobody waits
for it. So each release takes its own reply from this sequence:

    the reply for 0.2.0, PROBE, the reply for 0.3.0
"""

from p2pledger.network.frame import PING, encode_frame
from p2pledger.network.ledger_api import Failure
from p2pledger.network.trace_api import TraceReply
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.errors import Code

PROBE = TraceReply(2**63 - 1)
"""A reply that ends a connection of release 0.2.0, and that 0.3.0 skips because no request has this id."""
TLS_RECORD_BYTES = 16 * 1024


class Fork(Record, frozen=True):
    """The two replies to a request. A handler returns this, and the client port sends its `frames`."""

    id: int
    older: Record
    newer: Record

    def frames(self) -> bytes:
        """Return the bytes to send. They must start a TLS record, so write them to an empty outbox.

        If the newer reply is too long for one record, the client is asked to repeat its request. The handler must
        therefore treat the connection as one of release 0.3.0 from now on.
        """
        older, probe = encode_frame(encode(self.older)), encode_frame(encode(PROBE))
        rest = probe + encode_frame(encode(self.newer))
        if len(rest) + len(PING) > TLS_RECORD_BYTES:
            rest = probe + encode_frame(encode(Failure(self.id, Code.E_BUSY, "send this request again")))
        room = -len(older) % TLS_RECORD_BYTES
        pings = 0 if len(rest) <= room else room // len(PING) + 1  # These move the end of `older` to the next record.
        return PING * pings + older + rest
