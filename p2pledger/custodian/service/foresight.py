"""Ask the organisation's own node how it would decide a reader's requests, with or without a colleague's signature."""

from collections.abc import Sequence

from p2pledger.client.ledger import LedgerClient
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health_wire.dry_run_api import FORESEE_MAX, CheckPolicies, Foresee, Foreseen, ForeseeReply, PoliciesReply
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import AccountKey


async def foresee(
    ledger: LedgerClient, reader: AccountKey, requests: Sequence[AccessRequest], colleague: AccountKey | None = None
) -> list[Foreseen]:
    """Return the decision on each of these requests about one patient. Raise Unavailable."""
    found = list[Foreseen]()
    for start in range(0, len(requests), FORESEE_MAX):
        part = tuple(requests[start : start + FORESEE_MAX])
        found += (await ledger.ask_unverified(Foresee(0, reader, part), ForeseeReply)).decisions
    if colleague is not None:  # `Foresee` takes no cosigner, and only policies can tell that there is one.
        judged = [at for at, one in enumerate(found) if one.code in (Code.OK, Code.E_POLICY)]
        codes = await cosigned_codes(ledger, reader, [requests[at] for at in judged], colleague)
        for at, code in zip(judged, codes, strict=True):
            found[at] = Foreseen(code, found[at].consent_id)
    return found


async def cosigned_codes(
    ledger: LedgerClient, reader: AccountKey, requests: Sequence[AccessRequest], colleague: AccountKey
) -> list[int]:
    """Return the code that each request would get if this colleague signed it too. Raise Unavailable."""
    codes = list[int]()
    for start in range(0, len(requests), FORESEE_MAX):
        part = tuple(requests[start : start + FORESEE_MAX])
        reply = await ledger.ask_unverified(CheckPolicies(0, part[0].pid, reader, part, (colleague,)), PoliciesReply)
        codes += (one.code for one in reply.checks)
    return codes
