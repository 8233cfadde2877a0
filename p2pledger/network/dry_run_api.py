"""How a client asks what the chain would say, without having it said; see `api`."""

from typing import Annotated, TypeAlias

from msgspec import Meta

from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, AccountKey, Bytes16

FORESEE_MAX = 256
"""Requests in one question: some 20 ms of a node's thread, in between of which it does other things."""


class JudgeAccess(Record, frozen=True, tag=43):
    """Whether an access would still be allowed now, whatever it is about; for its reader and for members.

    Reply: JudgeReply; E_ROLE in it where the access is another's than `reader`. Who keeps records elsewhere than in a
    vault asks before it shows them.
    """

    id: U64
    access_id: Bytes16
    reader: AccountKey | None = None
    """Whose access it must be; None: not said."""


class Foresee(Record, frozen=True, tag=44):
    """What the chain would decide now if this reader made these requests; members only. Reply: ForeseeReply.

    Neither their ids nor their signatures matter. Nothing is written down.
    """

    id: U64
    reader: AccountKey
    requests: Annotated[tuple[AccessRequest, ...], Meta(min_length=1, max_length=FORESEE_MAX)]


class Foreseen(Record, frozen=True):
    """One decision."""

    code: int
    """A `Code`; OK: it would be allowed."""
    consent_id: Bytes16 | None
    """On which it would rest."""


class ForeseeReply(Record, frozen=True, tag=63):
    id: U64
    decisions: tuple[Foreseen, ...]
    """One for each request, in their order."""


JudgeQuery: TypeAlias = JudgeAccess | Foresee
