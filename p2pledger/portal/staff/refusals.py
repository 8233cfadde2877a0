"""Log a reader's equal refusals once in ten minutes, as a gateway does.

The chain limits each reader's refusals. Opening one objector's chart again and again would shut them out of all charts.
"""

from collections.abc import Hashable
from contextlib import suppress

import trio
from cachetools import TTLCache

from p2pledger.chain.transaction import Body
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.requests import FAULTS
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.wire.dry_run_api import CheckPolicies, PoliciesReply
from p2pledger.primitives.limits import NONCE_WINDOW

REPEAT_S = 600
_REMEMBERED_MAX = 100_000
_SKIPPED_NONCES_MAX = NONCE_WINDOW // 2
"""The browser spends a nonce on each request that it signs, and the chain refuses a larger gap than its window."""


class Refusals:
    """The refusals that one staff server has recently had logged."""

    def __init__(self) -> None:
        self._codes = TTLCache[Hashable, tuple[int, int]](_REMEMBERED_MAX, REPEAT_S, trio.current_time)
        """Each with the nonce of its transaction."""

    def note(self, body: Body, request: AccessRequest, code: int) -> None:
        """Remember a decision of the chain. Every emergency request is logged, because each has its own reason."""
        if code and request.purpose != "BTG":
            self._codes[_name_of(body, request)] = code, body.nonce
        else:
            self._codes.pop(_name_of(body, request), None)

    async def repeated(self, ledger: LedgerClient, body: Body, request: AccessRequest) -> int | None:
        """Return the code of a logged refusal that the chain would only repeat, or None if it has to decide."""
        code, nonce = self._codes.get(_name_of(body, request), (0, 0))
        if code and body.nonce < nonce + _SKIPPED_NONCES_MAX:
            with suppress(*FAULTS):
                trial = CheckPolicies(0, request.pid, body.sender, (request,), body.cosigners)
                if [one.code for one in (await ledger.ask_unverified(trial, PoliciesReply)).checks] == [code]:
                    return code
        return None


def _name_of(body: Body, request: AccessRequest) -> Hashable:
    return body.sender, body.cosigners, request.pid, request.purpose, request.labels
