"""Find the organisations at which a wallet is registered, and rotate its keys at all of them.

The chain is the source of truth. It is used to complete a wallet that was restored from its backup phrase, and a
rotation that was interrupted.
"""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import TypeAlias, get_args

from p2pledger.client.fresh import require_tip
from p2pledger.client.ledger import AccountRole, LedgerClient, Receipt
from p2pledger.client.patients import merged_statuses, visible_status
from p2pledger.health import state_keys
from p2pledger.health.identity.credentials import Credential
from p2pledger.health.identity.directory import KeyPeriod, KeyRotate, decode_identity
from p2pledger.health.queries import STRANGER
from p2pledger.health.vocabulary import Role
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode
from p2pledger.primitives.crypto import BoxKey, SigningKey
from p2pledger.primitives.errors import InvalidInput, Unavailable
from p2pledger.wallet.claim_codes import wrap
from p2pledger.wallet.keyring import PersonKeys, Wallet, WalletFile

OpenAs: TypeAlias = Callable[[SigningKey], AbstractAsyncContextManager[LedgerClient]]
"""A function that opens a ledger client for a key. A person has a different key at each organisation."""


@dataclass(frozen=True, slots=True)
class RegisteredIdentity:
    """A wallet's registered identity at one organisation."""

    persona: PersonKeys
    kind: str
    """The kind of identity, such as `patient`, `practitioner` or `auditor`."""
    is_duplicate: bool = False
    """Whether this is a merged identity, which the persona's key may see although it belongs to another id."""


async def known(open_as: OpenAs, wallet: Wallet, organisations: Sequence[bytes]) -> list[RegisteredIdentity]:
    """Return the identities that the wallet's current keys have at these organisations. Raises Unavailable."""
    found = []
    for organisation in organisations:
        persona = wallet.at(organisation)
        standing = await _standing(open_as, persona)
        if standing.identity is not None:
            found.append(RegisteredIdentity(replace(persona, did=standing.identity), standing.role))
    return found


async def duplicates_of(ledger: LedgerClient, own: RegisteredIdentity) -> list[RegisteredIdentity]:
    """Return the merged identities whose logs and consents a patient may see. The reply is not verified."""
    merged = await merged_statuses(ledger, own.persona.did)
    return [RegisteredIdentity(replace(own.persona, did=pid), own.kind, is_duplicate=True) for pid, _ in merged]


def with_first_boxes(wallet: Wallet, organisation: bytes, secrets: Sequence[bytes]) -> Wallet:
    """Return the wallet with the box secrets that open the records from before a claim."""
    held = dict.fromkeys((*wallet.recovered.get(organisation, ()), *secrets))
    return wallet.with_recovered(organisation, tuple(held)) if held else wallet


async def _first_boxes(open_as: OpenAs, wallet: Wallet, own: RegisteredIdentity) -> list[bytes]:
    """Recover from the chain the box secrets that a patient's claims handed over to this wallet."""
    did = own.persona.did
    async with open_as(own.persona.signing) as ledger:
        statuses = [(did, await visible_status(ledger, did)), *await merged_statuses(ledger, did)]
    found = []
    for pid, status in statuses:
        if status is not None and status.first_box is not None:
            public, wrapped = status.first_box
            tried = (wrap(wrapped, key, pid) for key in wallet.box_secrets(own.persona.organisation))
            found += [secret for secret in tried if BoxKey(secret).public == public]
    return found


async def with_later_members(open_as: OpenAs, wallet: Wallet, founders: Sequence[bytes]) -> list[bytes]:
    """Return the founders and all organisations admitted later: everywhere that a wallet may be registered."""
    async with open_as(wallet.at(founders[0]).signing) as ledger:
        return list(dict.fromkeys((*founders, *await ledger.organisations())))


async def recognised(
    open_as: OpenAs, wallet: Wallet, organisations: Sequence[bytes]
) -> tuple[Wallet, list[RegisteredIdentity]]:
    """Complete a wallet restored from backup phrases with its ids on the chain. Return it with its identities.

    If some organisations still have the previous phrase's keys, a rotation was interrupted. The returned wallet is then
    in mid-rotation, and `rotate` finishes it. Raises Unavailable.
    """
    current = await known(open_as, wallet, organisations)
    learnt = wallet
    for one in current:
        learnt = learnt.known_as(one.persona.organisation, one.persona.did)
        if one.kind == "patient":
            learnt = with_first_boxes(learnt, one.persona.organisation, await _first_boxes(open_as, wallet, one))
    if not wallet.former:
        return learnt, current
    rest = [organisation for organisation in organisations if organisation not in learnt.ids]
    before = Wallet(wallet.former[0], wallet.former[1:])
    left_behind = await known(open_as, before, rest)
    if not left_behind:
        return learnt, current
    for one in left_behind:
        learnt = learnt.known_as(one.persona.organisation, one.persona.did)
    moved = frozenset(one.persona.organisation for one in current)
    halfway = Wallet(before.secret, before.former, wallet.secret, moved, learnt.ids, learnt.recovered)
    return halfway, [*current, *left_behind]


@dataclass(frozen=True, slots=True)
class KeyRotationResult:
    """The result of rotating the key at one organisation."""

    known: RegisteredIdentity
    receipt: Receipt | None
    """The receipt of the key rotation, or None if the chain already had the new key."""


async def rotate(open_as: OpenAs, file: WalletFile, organisations: Sequence[bytes]) -> AsyncIterator[KeyRotationResult]:
    """Register the pending secret's keys at every organisation that knows the owner, then make it the main secret.

    Call `Wallet.rotating` and save the result first: the file must hold both secrets until every organisation has the
    new key. After a crash or a refusal, calling this again resumes the rotation. Raises InvalidInput if the wallet is
    not registered anywhere, and the errors of `LedgerClient.submit`.
    """
    assert file.wallet.pending is not None, "the next secret is kept before it is used"
    done = 0
    for organisation in organisations:
        old, new = file.wallet.at(organisation), file.wallet.next_at(organisation)
        receipt = None
        standing = await _standing(open_as, new)
        if standing.identity is None:
            standing = await _standing(open_as, old)
            if standing.identity is None:
                continue
            rotation = KeyRotate(standing.identity, new.account, new.box.public)
            async with open_as(old.signing) as ledger:
                receipt = await ledger.submit(rotation, cosigners=[new.signing])
        learnt = file.wallet.known_as(organisation, standing.identity)
        file = file.keep(learnt.moved_at(organisation))
        done += 1
        yield KeyRotationResult(RegisteredIdentity(replace(new, did=standing.identity), standing.role), receipt)
    if not done:
        raise InvalidInput("this wallet is not registered at any organisation: there is nothing to rotate")
    file.keep(file.wallet.rotated())


async def _standing(open_as: OpenAs, persona: PersonKeys) -> AccountRole:
    async with open_as(persona.signing) as ledger:
        standing = await ledger.whoami()
        if standing.role == STRANGER:  # A rotation that skips an identity would leave it with a discarded key.
            await require_tip(ledger)
            standing = await ledger.whoami()
    return standing if standing.role != STRANGER else AccountRole(STRANGER, None)


# Describing an identity


async def as_known(ledger: LedgerClient, one: RegisteredIdentity) -> dict[str, object]:
    """Return since when an identity's key is valid, and its roles with their expiry, as of the last checkpoint.

    Anything newer than that checkpoint is described as not proven yet.
    """
    try:
        height, data = await ledger.state(state_keys.identity(one.persona.did))
    except Unavailable as error:
        return {"key since": None, "may act as": f"not proven yet: {error}"}
    identity = decode_identity(data)
    if identity is None:
        return {"key since": f"after height {height}", "may act as": f"not proven before the checkpoint after {height}"}
    _, period = await ledger.state(state_keys.key_period(identity.did, identity.periods))
    since = None if period is None else decode(KeyPeriod, period, limits.STATE_VALUE_BYTES_MAX).since
    roles = []
    for role in get_args(Role):
        _, held = await ledger.state(state_keys.credential(identity.did, role))
        if held is not None:
            roles.append(decode(Credential, held, limits.STATE_VALUE_BYTES_MAX))
    may = [f"{role.role} {_until(role)}" for role in roles]
    return {"key since": since, "may act as": may or ["itself"]}


def _until(role: Credential) -> str:
    if role.revoked is not None:
        return f"until height {role.revoked} (taken back)"
    end = datetime.fromtimestamp(role.valid_to_ms / 1000, UTC)
    return f"until {end:%Y-%m-%d %H:%M:%S} UTC"
