"""Add a colleague's signature to a reader's access requests, for policies that demand two people.

The colleague agrees by signing in with a second factor, and the request carries that token beside the reader's. The
gateway then signs with the colleague's key, as it does with the reader's. The chain checks both people's credentials.
A vault service or another member's gateway is told of the colleague, so that it lists what the two may see together.
"""

from dataclasses import replace

from p2pledger.client.drafts import Draft
from p2pledger.gateway.disclosure.break_glass import NO_SECOND_SIGNATURE, has_fresh_factor, requester_for
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import NO_LEDGER
from p2pledger.gateway.people.directory import PeopleDirectory
from p2pledger.gateway.people.staff_readers import Practitioner
from p2pledger.gateway.precheck.requester import Cosigner, Requester
from p2pledger.primitives.ids import AccountKey
from p2pledger.records.audit.disclosures import AccessStatement
from p2pledger.service.http.auth.scopes import SmartScope
from p2pledger.service.http.auth.tokens import Bearer
from p2pledger.service.http.errors import Fault, RequestError
from p2pledger.wallet.keyring import PersonKeys

BAD_COSIGNER = Fault(
    403,
    "forbidden",
    "Cosigner-Authorization needs the valid token of another person on the staff list, who has signed in with a second "
    "factor in the last five minutes and whose scopes cover this request.",
)
CANNOT_COSIGN = Fault(
    400,
    "not-supported",
    "The custodian of these records runs a release that cannot take a second signature. Repeat the request without "
    "Cosigner-Authorization to see the records that need none, and ask the custodian to upgrade. In an emergency, "
    "break the glass.",
)


def limited_by(colleague: Bearer, caller: Bearer) -> Bearer:
    """Limit a caller to the scopes and the patient of the colleague's token. Raise BAD_COSIGNER for another patient."""
    shared = (_overlap(own, other) for own in caller.scopes.granted for other in colleague.scopes.granted)
    caller = replace(caller, scopes=replace(caller.scopes, granted=tuple(dict.fromkeys(filter(None, shared)))))
    if colleague.patient is None:
        return caller
    if caller.patient not in (None, colleague.patient):
        raise RequestError(BAD_COSIGNER)
    return replace(caller, patient=colleague.patient)


def _overlap(own: SmartScope, other: SmartScope) -> SmartScope | None:
    """Return the scope that covers what both of these cover, or None if they share nothing."""
    kind = other.type if own.type == "*" else own.type
    permissions = "".join(one for one in own.permissions if one in other.permissions)
    if other.type not in ("*", kind) or not permissions:
        return None
    return SmartScope(own.who, kind, permissions, tuple(dict.fromkeys((*own.conditions, *other.conditions))))


async def requester_of(query: RecordQuery, member: Practitioner, directory: PeopleDirectory, for_ms: int) -> Requester:
    """Return the identity under which the chain is asked for a read, with its second signer. Raise RequestError."""
    if query.cosigner is None:
        return requester_for(query, member, directory, for_ms)
    alone = requester_for(replace(query, cosigner=None), member, directory, for_ms)
    return await _with_colleague(alone, query.cosigner, query, directory)


async def _with_colleague(
    requester: Requester, colleague: Bearer, query: RecordQuery, directory: PeopleDirectory
) -> Requester:
    """Return a requester whose requests this colleague signs too. Raise RequestError if they may not."""
    if requester.cosigner is not None:  # The glass is being broken, which no policy judges.
        raise RequestError(NO_SECOND_SIGNATURE)
    is_other_person = not (colleague.is_patient or colleague.is_service) and colleague.subject != query.caller.subject
    if not is_other_person or not has_fresh_factor(colleague, query.now_ms):
        raise RequestError(BAD_COSIGNER)
    try:
        member = await directory.member(colleague)
    except RequestError as failure:
        raise RequestError(BAD_COSIGNER if failure.fault.status == 403 else failure.fault) from failure
    if member.is_waiting:
        raise RequestError(NO_LEDGER)
    keys = member.keys
    return replace(requester, cosigner=colleague_cosigner(keys), colleague=keys.account, colleague_signing=keys.signing)


def colleague_cosigner(keys: PersonKeys) -> Cosigner:
    """Return the cosigner who has these keys."""

    async def account() -> AccountKey:
        return keys.account

    async def sign(draft: Draft, _: AccessStatement | None) -> Draft:
        return draft.signed(keys.signing)

    return Cosigner(account, sign)
