"""Ask the organisation's node what policies and conditions say, before the gateway acts on a patient's consents.

The gateway runs no policy itself. The node runs the chain's own evaluator on its last state, with or without a quorum.
Patients to whom no policy applies have no `ChartPolicies`, and cost no request.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

from p2pledger.gateway.errors import NO_LEDGER
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.policies.forecast import Case
from p2pledger.http.errors import RequestError
from p2pledger.network.dry_run_api import PolicyCheck
from p2pledger.primitives.errors import Code, PeerFault, Unavailable
from p2pledger.primitives.ids import AccountKey


@dataclass(frozen=True, slots=True)
class ChartPolicies:
    """The policies and conditions that apply to a patient, and their results so far in one request."""

    ask: Callable[[AccountKey, Sequence[AccessRequest]], Awaitable[Sequence[PolicyCheck]]]
    conditional: frozenset[bytes]
    """The ids of the consents that have a condition."""
    may_journal: bool
    """Whether every consortium-wide policy lets accesses go on during an outage."""
    refused: frozenset[Case] = frozenset()
    leased: frozenset[Case] = frozenset()
    """The cases of the reader's confirmed leases, which the policies allowed when the leases were opened."""

    async def check(
        self, reader: AccountKey | None, requests: Sequence[tuple[AccessRequest, Case]]
    ) -> Sequence[PolicyCheck]:
        """Have the node evaluate requests that the consents allow. `reader` is None until the reader is registered.

        If the node cannot be asked, raise NO_LEDGER, unless the policies let such requests proceed during an outage.
        """
        if reader is not None:
            try:
                return await self.ask(reader, [request for request, _ in requests])
            except (Unavailable, PeerFault):
                pass
        if not self.may_journal or any(consent in self.conditional for _, (consent, _) in requests):
            raise RequestError(NO_LEDGER)
        return [PolicyCheck(Code.OK, needs_quorum=False)] * len(requests)
