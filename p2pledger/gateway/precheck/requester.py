"""Describe the reader on whose behalf the gateway asks the chain for access."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from p2pledger.client.drafts import Draft
from p2pledger.health.consent.evaluator import Reader
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.identity.directory import Identity
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.ids import AccountKey
from p2pledger.records.audit.disclosures import AccessStatement
from p2pledger.records.judge.readers import Applicant, QueuedReader
from p2pledger.service.http.auth.tokens import Bearer
from p2pledger.service.role_limits import NO_LIMITS, RoleLimits
from p2pledger.wallet.keyring import PersonKeys


@dataclass(frozen=True, slots=True)
class Cosigner:
    """A request's second signer: the organisation when the glass is broken, or else a colleague."""

    account: Callable[[], Awaitable[AccountKey]]
    sign: Callable[[Draft, AccessStatement | None], Awaitable[Draft]]
    """Cosigns a draft, and stores the statement that discloses its reason."""


@dataclass(frozen=True, slots=True)
class Requester:
    """A reader who requests access, with the purpose of use."""

    keys: PersonKeys
    reader: Reader
    """The reader's roles and groups, as the chain has them."""
    purpose: Purpose
    not_after_ms: int
    reason: bytes | None = None
    """The written reason for breaking the glass."""
    cosigner: Cosigner | None = None
    role_limits: RoleLimits = NO_LIMITS
    """The limits on what the reader's role may request, whatever the consents allow."""
    is_waiting: bool = False
    """Whether the reader's registration has yet to reach the chain, which would refuse their requests until then."""
    caller: Bearer | None = None
    """The token's bearer. The journal records it, so that an access can be signed again after a long outage."""
    guest_key: AccountKey | None = None
    """The real account key of another member's reader, for whom `keys` holds only placeholders."""
    colleague: AccountKey | None = None
    """The key of the colleague who signs too, whose roles policies can ask for."""
    colleague_signing: SigningKey | None = None
    """That colleague's signing key, unless the reader is another member's."""
    queued: QueuedReader | None = None
    """The reader's entry in the staff list, while it waits for the chain."""
    is_over_quota: bool = False
    proxy: Identity | None = None
    """The guest's identity, if they may read for the patient whom the request names, and so need no consent."""
    current_reader: Callable[[], Awaitable[Reader]] | None = field(default=None, compare=False)
    """Looks up one of our own staff again. It raises the errors that a new request of theirs would get."""

    @property
    def is_proxy(self) -> bool:
        return self.proxy is not None

    @property
    def applicant(self) -> Applicant:
        """The signers of this reader's requests, as the judge takes them."""
        return Applicant(self.guest_key or self.keys.account, self.reader, self.colleague, self.queued, self.proxy)
