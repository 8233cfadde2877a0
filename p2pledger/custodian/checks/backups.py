"""Find out whether a backup would restore a working member today, for `member backup`, `member drill` and `doctor`."""

from collections.abc import Collection, Iterator
from contextlib import closing
from pathlib import Path

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.plurals import counted
from p2pledger.custodian.daemon import committed_roots
from p2pledger.health.identity import directory
from p2pledger.home.home import Home, load_seed
from p2pledger.node.home.last_backup import DEPOSIT_KEYS, key_hashes, keys_lacking
from p2pledger.node.maintenance.resync import VerifiedState
from p2pledger.node.storage.state_store import LmdbStateStore
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Rejected
from p2pledger.primitives.ids import AccountKey
from p2pledger.records.vault import Vault, names_of

NEW_ACCOUNT_KEY = (
    "without the current account key, a restored member cannot act until 'keys restore' has recreated that key from "
    "its 24 words, or the other members have run 'member rekey'"
)


def load_copy(root: Path, organisation_keys: Path | None = None) -> Home:
    """Load the copy of a home, whose stores are inside it whatever its settings say. Raises ConfigError."""
    return Home.load(root, {}, {"node.data": "data"}, organisation_keys)


def home_problems(copy: Home, proven: VerifiedState) -> Iterator[str]:
    """Yield what the copy of a home lacks according to its own chain."""
    if proven.missing_lines:
        yield (
            f"it lacks {counted(proven.missing_lines, 'line')} of the patients' logs ('p2pledger node lines status' "
            "shows when the node has them)"
        )
    if (account := _account_key(copy)) is not None and not copy.founding.application:
        with (
            closing(LmdbStateStore(copy.state, copy.founding.chain, copy.map_size)) as store,
            store.snapshot() as state,
        ):
            if directory.key_owner(account, state) and directory.organisation_by_key(account, state) is None:
                yield f"its account key has been replaced; {NEW_ACCOUNT_KEY}"


def vault_problems(copy: Home, vault: Vault | None, names: Collection[bytes]) -> Iterator[str]:
    """Yield what a vault backup with these files lacks of the records that the chain lists.

    `vault` is read for the lists of each batch's objects. It is None if the organisation's keys are not at hand.
    """
    batches = committed_roots(copy) or {}
    missing = [batch for batch in batches if batch not in names or (vault and not _is_whole(vault, batch, names))]
    if missing:
        yield (
            f"it lacks {len(missing)} of the {len(batches)} record batches that the chain lists for this member, or "
            f"parts of them, such as {missing[0].hex()} (run 'p2pledger vault audit', and repair the vault)"
        )


def _is_whole(vault: Vault, batch: bytes, names: Collection[bytes]) -> bool:
    try:
        return all(name in names for entry in vault.manifest(batch).entries for name in names_of(entry))
    except Rejected:
        return False


def outdated_keys(copy: Path, home: Path) -> Iterator[str]:
    """Yield a problem if the home has keys that its copy lacks. Deposit keys are left to `doctor`'s notes."""
    if lacking := [name for name in keys_lacking(key_hashes(copy), home) if not name.startswith(DEPOSIT_KEYS)]:
        yield lacks_keys(lacking)


def lacks_keys(names: Collection[str]) -> str:
    """Say that a backup lacks these key files."""
    is_account = any("account" in name for name in names)
    return f"it lacks the current {', '.join(names)}" + (f"; {NEW_ACCOUNT_KEY}" if is_account else "")


async def retired_keys(copy: Home, ledger: LedgerClient) -> list[str]:
    """Return a problem for each key in the copy that the chain has replaced. Raises as `LedgerClient.whoami` does."""
    problems = []
    if _account_key(copy) is not None:
        own = ledger.as_account(SigningKey(load_seed(copy.layout.account_present)))
        if (await own.whoami()).identity != copy.card.organisation:
            problems.append(f"the chain does not accept its account key; {NEW_ACCOUNT_KEY}")
    await ledger.update_epochs()
    charters = ledger.epochs.charters
    seats = [seat.id for seat in charters.newest.validators.members if seat.organisation == copy.card.organisation]
    if seats and copy.validator not in seats and any(seat.id == copy.validator for seat in charters.seats):
        problems.append("its consensus key has been replaced")
    return problems


def _account_key(copy: Home) -> AccountKey | None:
    if copy.organisation_keys is None:
        return None
    return AccountKey(SigningKey(load_seed(copy.layout.account_present)).public)
