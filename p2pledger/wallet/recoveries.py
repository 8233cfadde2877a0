"""The guardian steps that need the chain: appointing guardians, querying their status and recovering old box keys."""

from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from dataclasses import dataclass

from p2pledger.client.fresh import Stale, fresh_state
from p2pledger.client.guardian_status import GuardianStatus
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.shares import ShareReplies
from p2pledger.client.threshold_keys import newest, of_epoch
from p2pledger.health import state_keys
from p2pledger.health.identity.guardian_state import RecoveryStart
from p2pledger.health.threshold.key_release import TooFewShares
from p2pledger.primitives.errors import Code, InvalidInput, Rejected, Unavailable
from p2pledger.wallet import guardians
from p2pledger.wallet.guardians import Acceptance, GuardedPlace, GuardianAppointment, RequestedPlace
from p2pledger.wallet.identities import OpenAs, RegisteredIdentity
from p2pledger.wallet.keyring import Wallet


@dataclass(frozen=True, slots=True)
class Terms:
    """A patient's guardian settings, which are the same at all custodians."""

    threshold: int
    delay_ms: int
    has_escrow: bool


async def name_everywhere(
    open_as: OpenAs,
    wallet: Wallet,
    found: Sequence[RegisteredIdentity],
    acceptances: Sequence[Acceptance],
    terms: Terms,
) -> list[GuardianAppointment]:
    """Build the operations that appoint the guardians at every custodian, without submitting them.

    The caller must save the guardian cards before submitting. Raises InvalidInput like `name_guardians`, and
    Unavailable if an escrow is requested but no threshold key is proven yet.
    """
    named = []
    for one in found:
        escrow = None
        async with open_as(one.persona.signing) as ledger:
            if terms.has_escrow:
                _, _, active = await newest(ledger)
                if active is None:
                    raise Unavailable(
                        "the validators have no threshold key yet, so the box keys cannot be saved; try again once "
                        "it is generated, or pass --without-boxes (a recovery then cannot decrypt old records)"
                    )
                boxes = wallet.box_secrets(one.persona.organisation)
                escrow = guardians.escrow_box_keys(one.persona, boxes, ledger.founding.chain, active)
        named.append(guardians.name_guardians(one.persona, acceptances, terms.threshold, terms.delay_ms, escrow))
    return named


async def guardian_statuses(
    open_as: OpenAs, wallet: Wallet, organisations: Sequence[bytes]
) -> AsyncIterator[tuple[bytes, bytes, GuardianStatus]]:
    """Yield (organisation, pid, status) wherever this wallet has guardians or is replacing a lost wallet."""
    for organisation in organisations:
        persona = wallet.at(organisation)
        identifier = guardians.recovery_id(persona.did, persona.account)
        async with open_as(persona.signing) as ledger:
            try:
                found = await ledger.guardian_status(persona.did)
                if found.recovery is None:
                    found = await ledger.guardian_status(persona.did, recovery=identifier)
            except Rejected as error:
                if error.code in (Code.E_NOT_FOUND, Code.E_ROLE):
                    continue
                raise
        yield organisation, persona.did, found


@dataclass(frozen=True, slots=True)
class RecoveredBoxKeys:
    """The box key secrets recovered with a guardian card."""

    boxes: tuple[bytes, ...]
    wrong: tuple[bytes, ...]
    """The validators that sent an invalid key share."""


async def open_place(ledger: LedgerClient, place: GuardedPlace, wallet: Wallet) -> RecoveredBoxKeys:
    """Recover a lost wallet's box key secrets using the shares of any t validators.

    `ledger` must act for the recovered key. The first t shares are tried first, and then all of them. Raises Rejected,
    TooFewShares, or Unavailable with each failing validator's reason.
    """
    request = guardians.open_request(place, wallet)
    assert place.escrow is not None, "there was something to ask for"
    active = await of_epoch(ledger, place.escrow.key_epoch)
    if active is None:
        raise Unavailable(f"threshold key {place.escrow.key_epoch} is not proven yet; retry after the next checkpoint")
    failure: Exception | None = None
    for enough in (active.key.threshold, None):
        if enough is None:
            await ledger.find_validators()
        heard = await ledger.shares(request, enough)
        if enough is None and any(reply.share_epoch > active.key.share_epoch for reply in heard.replies):
            with suppress(Stale):  # Validators use new shares before a checkpoint proves them.
                await fresh_state(ledger, state_keys.joint_key(active.key.key_epoch))
            active = await of_epoch(ledger, active.key.key_epoch) or active
        shares = {reply.index: reply.shares[0] for reply in heard.replies}
        try:
            boxes, opened = guardians.open_boxes(place, wallet, ledger.founding.chain, active, shares)
        except TooFewShares as error:
            failure = _refused(heard, error)
            continue
        return RecoveredBoxKeys(boxes, tuple(active.holders[index - 1] for index in opened.wrong))
    assert failure is not None
    raise failure


def _refused(heard: ShareReplies, error: TooFewShares) -> Exception:
    """Return the most useful error: the refusal code if all agree and no share came, or else each node's failure."""
    codes = {failure.code for _, failure in heard.failures if isinstance(failure, Rejected)}
    if len(codes) == 1 and not heard.replies:
        (code,) = codes
        return Rejected(code, "the validators release no share of the old box keys")
    said = "; ".join(f"{node}: {failure}" for node, failure in heard.failures)
    return Unavailable(f"{error}; {said}") if said else error


async def start_at(open_as: OpenAs, wallet: Wallet, place: RequestedPlace, operation: RecoveryStart) -> int:
    """Start a recovery at one custodian, and return the time from which it is final."""
    persona = wallet.at(place.organisation)
    require_own_key(persona.account, place.key)
    async with open_as(persona.signing) as ledger:
        if not await _is_pending(ledger, place):  # An interrupted run may already have started it here.
            await ledger.submit(operation)
        found = await ledger.guardian_status(place.pid)
    return found.recovery.due_ms if found.recovery is not None else 0


def require_own_key(own: bytes, asked: bytes) -> None:
    """Raise InvalidInput unless a recovery request is for this wallet's key."""
    if own != asked:
        raise InvalidInput(
            f"the request is for key {asked.hex()}, but this wallet has {own.hex()}. Use the wallet that made it"
        )


async def _is_pending(ledger: LedgerClient, place: RequestedPlace) -> bool:
    """Return whether this recovery has been started at the organisation and is still pending."""
    try:
        found = await ledger.guardian_status(place.pid, recovery=place.recovery)
    except Rejected:  # The key may not even ask, so no recovery has been started for it.
        return False
    return found.recovery is not None and found.recovery.progress == "pending"
