"""Client protocol: ask how the chain would decide an access, without recording anything. See `api`."""

from typing import Annotated, TypeAlias

from msgspec import Meta

from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, AccountKey, Bytes16
from p2pledger.primitives.limits import COSIGNERS_MAX

FORESEE_MAX = 256
"""The most access requests per dry run. They take about 20 ms of the node's thread, interleaved with its other work."""


class JudgeAccess(Record, frozen=True, tag=43):
    """Ask whether an access is still allowed, whatever its records. For its reader and members. Reply: JudgeReply.

    A service that keeps records outside a vault asks this before it shows them.
    """

    id: U64
    access_id: Bytes16
    reader: AccountKey | None = None
    """If given, the verdict is E_ROLE unless this key requested the access."""


class Foresee(Record, frozen=True, tag=44):
    """Ask how the chain would decide these access requests from `reader` now. Members only. Reply: ForeseeReply.

    The requests' ids and signatures are ignored, and nothing is recorded.
    """

    id: U64
    reader: AccountKey
    requests: Annotated[tuple[AccessRequest, ...], Meta(min_length=1, max_length=FORESEE_MAX)]


class Foreseen(Record, frozen=True):
    """One predicted decision."""

    code: int
    """A `Code`. OK means that the access would be allowed."""
    consent_id: Bytes16 | None
    """The consent on which the decision would be based."""


class ForeseeReply(Record, frozen=True, tag=63):
    """The predicted decisions."""

    id: U64
    decisions: tuple[Foreseen, ...]
    """One for each request, in the same order."""


class CheckPolicies(Record, frozen=True, tag=118):
    """Like `Foresee`, but answered from the node's last state and its clock, even without a quorum.

    Members only. Reply: PoliciesReply. Nodes of release 0.2.0 and earlier end the session when they receive it.
    """

    id: U64
    pid: Bytes16
    """The patient of all the requests."""
    reader: AccountKey
    requests: Annotated[tuple[AccessRequest, ...], Meta(max_length=FORESEE_MAX)]
    cosigners: Annotated[tuple[AccountKey, ...], Meta(max_length=COSIGNERS_MAX)] = ()


class PolicyCheck(Record, frozen=True):
    """How consents and policies together judge one request."""

    code: int
    """A `Code`. OK means that the access would be allowed."""
    needs_quorum: bool
    """Whether a policy forbids showing the records before the chain has decided."""


class PoliciesReply(Record, frozen=True, tag=119):
    """One judgement for each request, in the same order."""

    id: U64
    checks: tuple[PolicyCheck, ...]


JudgeQuery: TypeAlias = JudgeAccess | Foresee | CheckPolicies
