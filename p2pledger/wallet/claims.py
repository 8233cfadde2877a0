"""The patient's side of a claim: look the code up, claim the record, and keep the key to its earlier records."""

from dataclasses import dataclass

from p2pledger.client.fresh import fresh_state
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.patients import merged_statuses, require_enrolment
from p2pledger.client.time_display import moment
from p2pledger.health import state_keys
from p2pledger.health.enrolment.claims import IssuedCode, PatientClaim, decode_code
from p2pledger.primitives.errors import Code, InvalidInput, Refused, Rejected
from p2pledger.wallet.claim_codes import ClaimCode, wrap
from p2pledger.wallet.identities import OpenAs, known, with_first_boxes
from p2pledger.wallet.keyring import Wallet, WalletFile

_REFUSALS = {
    Code.E_DUP: (
        "this wallet already has a record at this hospital. If both records are yours, ask the hospital to merge them "
        "first. To claim somebody else's record, use a separate wallet"
    ),
    Code.E_NOT_OWNER: (
        "this record is merged with one that another wallet controls. Claim it with that wallet. If the other record "
        "is not yours, ask the hospital to separate the two"
    ),
    Code.E_STATE: "this record has just been claimed. If that was not you, tell the hospital's privacy officer at once",
    Code.E_COSIGNERS: "the hospital has just replaced this code; use the newer one",
    Code.E_EXPIRED: "this code has expired; ask the hospital for a new one",
}


@dataclass(frozen=True, slots=True)
class ClaimedRecord:
    """A record that a wallet has claimed."""

    custodian: bytes
    pid: bytes
    is_duplicate: bool
    """Whether the wallet's own identity at this custodian is another, merged one."""


async def claim_record(open_as: OpenAs, file: WalletFile, code: ClaimCode) -> ClaimedRecord:
    """Claim the record for which the code was issued, and save its id in the wallet.

    After an interruption, call this again with the same code. Raises InvalidInput if the code cannot be used, and the
    errors of `LedgerClient.submit`.
    """
    if file.wallet.pending is not None:
        raise InvalidInput("the wallet's key rotation is not finished: run 'p2pledger wallet rotate' first")
    async with open_as(code.signing) as ledger:
        issued = await _look_up(ledger, code)
        now_ms = ledger.time.now_ms()
    if not await _is_owner(open_as, file.wallet, issued):
        _require_usable(issued, now_ms)
        await _submit(open_as, file.wallet, code, issued)
    async with open_as(file.wallet.at(issued.custodian).signing) as ledger:
        did = (await ledger.whoami()).identity or issued.pid  # The other nodes may not have the claim yet.
    secret = wrap(issued.wrapped_box, code.wrapping_key, issued.pid)
    file.keep(with_first_boxes(file.wallet.known_as(issued.custodian, did), issued.custodian, [secret]))
    return ClaimedRecord(issued.custodian, issued.pid, did != issued.pid)


async def _look_up(ledger: LedgerClient, code: ClaimCode) -> IssuedCode:
    """Return what the code was issued for, verified. Raises InvalidInput if the chain does not know it."""
    await require_enrolment(ledger, "claiming a record")
    _, data = await fresh_state(ledger, state_keys.claim_code(code.signing.public))
    if data is not None:
        return decode_code(data)
    raise InvalidInput(
        "the chain does not know this code. If you have just been given it, try again in a minute. Otherwise check "
        "that you are using the hospital's consortium, or ask for a new code"
    )


async def _is_owner(open_as: OpenAs, wallet: Wallet, issued: IssuedCode) -> bool:
    """Return whether the wallet has already claimed this record."""
    for own in await known(open_as, wallet, [issued.custodian]):
        async with open_as(own.persona.signing) as ledger:
            merged = dict(await merged_statuses(ledger, own.persona.did))
        return issued.pid == own.persona.did or (issued.pid in merged and not merged[issued.pid].is_unclaimed)
    return False


def _require_usable(issued: IssuedCode, now_ms: int) -> None:
    if issued.used_ms is not None:
        raise InvalidInput(
            f"this code was used on {moment(issued.used_ms)}, with another wallet. If that was not you, somebody else "
            "controls your record: tell the hospital's privacy officer at once"
        )
    if issued.replaced_ms is not None:
        raise InvalidInput(
            f"the hospital replaced this code on {moment(issued.replaced_ms)}. Use the newer code. If you did not ask "
            "for one, tell the hospital's privacy officer"
        )
    if now_ms >= issued.expires_ms:
        raise InvalidInput(f"this code expired on {moment(issued.expires_ms)}; ask the hospital for a new one")


def claim_operation(wallet: Wallet, code: ClaimCode, issued: IssuedCode) -> PatientClaim:
    """Build the claim. The wallet's key at the custodian sends it, and `code.signing` cosigns."""
    box, secret = wallet.at(issued.custodian).box, wrap(issued.wrapped_box, code.wrapping_key, issued.pid)
    return PatientClaim(issued.pid, box.public, wrap(secret, box.seed, issued.pid))


async def _submit(open_as: OpenAs, wallet: Wallet, code: ClaimCode, issued: IssuedCode) -> None:
    async with open_as(wallet.at(issued.custodian).signing) as ledger:
        try:
            await ledger.submit(claim_operation(wallet, code, issued), cosigners=[code.signing])
        except (Refused, Rejected) as error:
            if error.code not in _REFUSALS:
                raise
            raise InvalidInput(_REFUSALS[error.code]) from error
