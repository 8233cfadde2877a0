"""Ask a node what policies and conditions say, before the gateway acts on a patient's consents.

The gateway runs no policy itself. The custodian service asks the organisation's node or, while that is down, f + 1
others. They run the chain's own evaluator on their last state, with or without a quorum.
Patients to whom no policy applies have no `ChartPolicies`, and cost no request.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

from p2pledger.gateway.errors import NO_LEDGER
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.policies.forecast import Case
from p2pledger.health_wire.dry_run_api import PolicyCheck
from p2pledger.http.errors import RequestError
from p2pledger.primitives.errors import Code, PeerFault, Unavailable
from p2pledger.primitives.ids import AccountKey


@dataclass(frozen=True, slots=True)
class ChartPolicies:
    """The policies and conditions that apply to a patient, and their results so far in one request."""

    ask: Callable[[AccountKey, Sequence[AccessRequest], tuple[AccountKey, ...]], Awaitable[Sequence[PolicyCheck]]]
    conditional: frozenset[bytes]
    """The ids of the consents that have a condition."""
    binds_every_basis: bool
    """Whether there is a consortium-wide policy or a restriction with a condition, which no consent avoids."""
    refused: frozenset[Case] = frozenset()
    leased: frozenset[Case] = frozenset()
    """The cases of the reader's confirmed leases, which the policies allowed when the leases were opened."""

    async def check(
        self,
        reader: AccountKey | None,
        requests: Sequence[tuple[AccessRequest, Case]],
        cosigners: tuple[AccountKey, ...],
    ) -> Sequence[PolicyCheck]:
        """Have a node evaluate requests that the consents allow. `reader` is None until the reader is registered.

        Raise NO_LEDGER if no node can, unless no policy or condition applies to any of the requests.
        """
        if reader is not None:
            try:
                return await self.ask(reader, [request for request, _ in requests], cosigners)
            except (Unavailable, PeerFault):
                pass
        if self.binds_every_basis or any(consent in self.conditional for _, (consent, _) in requests):
            raise RequestError(NO_LEDGER)
        return [PolicyCheck(Code.OK, needs_quorum=False)] * len(requests)
