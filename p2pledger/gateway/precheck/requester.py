"""The reader for whom the gateway asks the chain."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from p2pledger.audit.disclosures import AccessStatement
from p2pledger.client.drafts import Draft
from p2pledger.health.consent.evaluator import Reader
from p2pledger.health.consent.purposes import Purpose
from p2pledger.http.auth.role_limits import EVERYTHING, RoleLimits
from p2pledger.http.auth.tokens import Bearer
from p2pledger.primitives.ids import AccountKey
from p2pledger.wallet.keyring import Persona


@dataclass(frozen=True, slots=True)
class Colleague:
    """Who signs a request as well."""

    account: Callable[[], Awaitable[AccountKey]]
    sign: Callable[[Draft, AccessStatement | None], Awaitable[Draft]]
    """And keeps what opens the reason."""


@dataclass(frozen=True, slots=True)
class Requester:
    """Somebody who wants to read, and what for."""

    keys: Persona
    reader: Reader
    """What the chain knows of them."""
    purpose: Purpose
    not_after_ms: int
    reason: bytes | None = None
    """For breaking the glass."""
    colleague: Colleague | None = None
    role_limits: RoleLimits = EVERYTHING
    """What they may ask for at all."""
    is_waiting: bool = False
    """The chain would not know who asks, and must be told first."""
    caller: Bearer | None = None
    """Who signed in. The journal notes it, so that an access can be signed again after a long outage."""
    guest_key: AccountKey | None = None
    """The real key of another organisation's reader, whose persona only has a placeholder."""
