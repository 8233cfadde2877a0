"""Handle emergency access (breaking the glass). A refusal tells eligible staff that they can retry with a reason.

The caller must have used a second factor in the last few minutes, and the vault service co-signs the request. Whether a
refusal offers this depends only on the caller, never on the patient.
"""

from collections.abc import Iterable
from dataclasses import replace as replace_field

from msgspec.structs import replace

from p2pledger.client.drafts import Draft
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import DENIED
from p2pledger.gateway.people.directory import PeopleDirectory
from p2pledger.gateway.people.staff_readers import Practitioner
from p2pledger.gateway.precheck.requester import Cosigner, Requester
from p2pledger.health.consent.evaluator import Reader
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.audit.disclosures import AccessStatement
from p2pledger.service.http.auth.tokens import SECOND_FACTOR_MAX_AGE_S, Bearer
from p2pledger.service.http.errors import Fault, RequestError

_REASON_MAX = 1_000
_BREAKABLE = Fault(
    403,
    "suppressed",
    "No consent allows this. In an emergency ask again with Purpose-Of-Use: BTG and Break-Glass-Reason.",
    purpose="ETREAT",
)
_BY_MERGE = (
    "This chart is merged with one in which the patient has restricted a part, which closes it. She can reopen it."
)
_AFTER_MERGE = {
    one: Fault(one.status, one.issue, f"{_BY_MERGE} {one.text}", purpose=one.purpose) for one in (DENIED, _BREAKABLE)
}
_AS_WARNING = {
    one: f"Records of this hospital may be missing. {one.text}" for one in (DENIED, _BREAKABLE, *_AFTER_MERGE.values())
}
_NO_REASON = Fault(400, "invalid", "Say why in the header Break-Glass-Reason, in at most 1,000 characters.")
_NO_FACTOR = Fault(
    401,
    "login",
    "Sign in again with a second factor, and repeat the request.",
    challenge=f'Bearer error="insufficient_user_authentication", max_age="{SECOND_FACTOR_MAX_AGE_S}"',
)
NOT_REGISTERED_YET = Fault(
    503,
    "transient",
    "You cannot break the glass until the ledger, which is unavailable, has registered you. Ask a colleague.",
    retry_s=10,
)
NO_SECOND_SIGNATURE = Fault(
    400,
    "not-supported",
    "Only reads and searches can carry a second signature. Repeat this request without Cosigner-Authorization. "
    "Breaking the glass needs none. Records that an export leaves out for lack of one can be read with a search.",
)


def refusal(query: RecordQuery, member: Practitioner | None) -> RequestError:
    """Return the error for a caller who may see none of a patient's records, offering emergency access if eligible."""
    may_break = member is not None and member.reader.may_break_glass and query.named_purpose != "BTG"
    return RequestError(_BREAKABLE if may_break else DENIED)


def refusal_by_merge(query: RecordQuery, member: Practitioner) -> RequestError:
    """Return the same error for a chart that a merge has closed, with that reason."""
    return RequestError(_AFTER_MERGE[refusal(query, member).fault])


def is_refusal(fault: Fault) -> bool:
    """Return whether a fault means that no consent allows the access, or that the patient is unknown."""
    return fault in _AS_WARNING


def is_refusal_by_merge(fault: Fault) -> bool:
    """Return whether a fault means that a merge has closed the chart, which the patient has not chosen."""
    return fault in _AFTER_MERGE.values()


def refusal_as_warning(fault: Fault) -> str:
    """Return our own hospital's refusal as a warning, for an answer to which other hospitals contribute."""
    return _AS_WARNING[fault]


def refusal_among(warnings: Iterable[str]) -> Fault | None:
    """Return the refusal that one of these warnings stands for, if any. Its text includes the other warnings."""
    texts = [*warnings]
    for fault, warning in _AS_WARNING.items():
        if warning in texts:
            return replace_field(fault, text=" ".join([fault.text, *(one for one in texts if one != warning)]))
    return None


def has_fresh_factor(person: Bearer, now_ms: int) -> bool:
    """Return whether somebody has signed in with a second factor in the last few minutes."""
    return person.second_factor_s is not None and now_ms / 1000 - person.second_factor_s <= SECOND_FACTOR_MAX_AGE_S


def requester_for(query: RecordQuery, member: Practitioner, directory: PeopleDirectory, for_ms: int) -> Requester:
    """Return the identity under which the chain is asked, with a cosigner if the caller is breaking the glass.

    Raise RequestError for an unusable purpose, or if emergency access lacks a reason or a recent second factor.
    """

    async def current_reader() -> Reader:
        return (await directory.member(query.caller)).reader

    if query.cosigner is not None:  # `second_signature.requester_of` takes a colleague out of the query.
        raise RequestError(NO_SECOND_SIGNATURE)
    if query.named_purpose != "BTG" or not member.reader.may_break_glass:
        return query.as_requester(member, for_ms, current_reader)
    if not query.reason or len(query.reason) > _REASON_MAX:
        raise RequestError(_NO_REASON)
    if not has_fresh_factor(query.caller, query.now_ms):
        raise RequestError(_NO_FACTOR)
    cosigner = directory.cosigner(query.caller.subject)
    return Requester(
        member.keys,
        replace(member.reader, has_second_factor=True),
        "BTG",
        query.ends_ms(for_ms),
        query.reason.encode(),
        _for_waiting_reader(cosigner) if member.is_waiting else cosigner,
        is_waiting=member.is_waiting,
        caller=query.caller,
        queued=member.queued,
        current_reader=current_reader,
    )


def _for_waiting_reader(cosigner: Cosigner) -> Cosigner:
    """Return a cosigner that blames its refusal on the unfinished registration, not on the patient's consents."""

    async def sign(draft: Draft, statement: AccessStatement | None) -> Draft:
        try:
            return await cosigner.sign(draft, statement)
        except Rejected as error:
            if error.code is Code.E_ROLE:
                raise RequestError(NOT_REGISTERED_YET) from error
            raise

    return Cosigner(cosigner.account, sign)
