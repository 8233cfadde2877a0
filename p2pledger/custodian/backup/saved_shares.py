"""Save a validator's key shares with its backup, if the threshold key could not survive their loss.

With fewer than four validators every share is needed, so the others cannot give a restored member a new one. A share
must still never reach a tape, where it would outlive the refresh that replaces it. It therefore goes into the folder
for the backups' keys, which has no copies, and the first backup after a refresh erases it there. That folder is at
another site, perhaps another member's, so the share is encrypted with the node key, which is in the backup itself.

    <keys>/shares-<chain>-<node>/share-1-0-0   the format's number in one byte, then the encrypted share
"""

import secrets
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path

from p2pledger.chain.validators import faults
from p2pledger.custodian.backup.verdict import verdict_of
from p2pledger.custodian.home_state import home_state
from p2pledger.execution import validator_set
from p2pledger.health.threshold.encryption import BoxSecret, seal
from p2pledger.health.threshold_key import contracts as threshold_key_contracts
from p2pledger.health.threshold_key.key_keeper import SecretName
from p2pledger.home.files import erase_private, make_private_folder, put_private, read_private, sync_folder
from p2pledger.home.home import Home
from p2pledger.home.layout import Layout
from p2pledger.home.paths import exists, glob
from p2pledger.node.storage.share_files import ShareFiles, secret_named
from p2pledger.primitives.crypto import Domain, wide_hash
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import AccountKey

FORMAT = 1
FOLDERS = "shares-*"
"""Matches the folders with saved shares in a folder for the backups' keys."""
_FILE_BYTES_MAX = 512


def validator_count(home: Home) -> int:
    """Return the number of validators in the home's stored state, or 0 if its own node is none. Raises StoreError."""
    if not exists(home.state / "data.mdb"):
        return 0
    with home_state(home) as state:
        members = validator_set.members(state)
        return len(members) if validator_set.validator_of(AccountKey(home.node), state) in members else 0


def irreplaceable_shares(home: Home) -> list[SecretName]:
    """Return the home's key shares if the threshold key would be lost with them, or else none. Raises StoreError."""
    names = _shares_in(home.layout.shares)
    return names if names and _is_every_share_needed(home) else []


def _is_every_share_needed(home: Home) -> bool:
    count = validator_count(home)
    return count > 0 and faults(count) == 0


def _shares_in(folder: Path) -> list[SecretName]:
    names = (secret_named(path.name) for path in sorted(glob(folder, "share-*")))
    return [name for name in names if name is not None]


def _saved_with(backup: Path) -> list[SecretName]:
    verdict = verdict_of(backup)
    return [name for name in map(secret_named, () if verdict is None else verdict.shares) if name is not None]


class SavedShares:
    """One node's saved shares in a folder for the backups' keys. `home` may be a copy of the node's home."""

    def __init__(self, home: Home, keys: Path) -> None:
        self._home = home
        self.folder = keys / f"shares-{home.founding.chain.hex()[:8]}-{home.node.hex()[:8]}"

    def save(self) -> list[SecretName]:
        """Save the home's irreplaceable shares durably, and return them. Raises ConfigError or StoreError."""
        saved = []
        for name in irreplaceable_shares(self._home):
            if (share := self._files().read(name)) is not None:
                if self._open(name) != share:  # Rewriting would leave copies on the disk that no erasure reaches.
                    self._write(name, share)
                saved.append(name)
        return saved

    def erase_replaced(self) -> None:
        """Erase the shares that the home has replaced. One that it has merely lost may be the last copy, and stays."""
        own = _shares_in(self._home.layout.shares)
        for name in _shares_in(self.folder):
            if name not in own and _has_sharing(own, name.sharing):
                erase_private(self.folder / str(name))

    def load(self) -> dict[SecretName, bytes]:
        """Return the shares that can be decrypted. `problems` reports any that the member needs and cannot get."""
        return {name: share for name in _shares_in(self.folder) if (share := self._open(name)) is not None}

    def put_back(self, backup: Path) -> list[SecretName]:
        """Write the shares into the home that was restored from `backup`, and return them.

        The home's node deletes any that a refresh has replaced.
        """
        usable = self._usable(backup)
        for name, share in usable.items():
            self._files().write(name, share)
        return list(usable)

    def problems(self, backup: Path, live_home: Path | None = None) -> Iterator[str]:
        """Yield a problem if restoring `backup` would lose the newest threshold key that it or the live home knows."""
        if self._home.founding.application or not _is_every_share_needed(self._home):
            return
        known = [*_saved_with(backup), *([] if live_home is None else _shares_in(Layout(live_home).shares))]
        newest = max([*(name.sharing for name in known), *self._stored_sharings()], default=None)
        if newest is not None and not _has_sharing(self._usable(backup), newest):
            yield (
                f"{self.folder.parent} has no current share of threshold key {newest[0]} that can be decrypted, and "
                "with fewer than four validators the key is lost without it"
            )

    def _usable(self, backup: Path) -> dict[SecretName, bytes]:
        """Return the saved shares. The only validator cannot catch up, so it gets none from after its backup."""
        saved = self.load()
        if not saved or validator_count(self._home) != 1:
            return saved
        return {name: saved[name] for name in _saved_with(backup) if name in saved}

    def _stored_sharings(self) -> list[tuple[int, int]]:
        with home_state(self._home) as state:
            return [(one.key.key_epoch, one.key.share_epoch) for one in threshold_key_contracts.active_keys(state)]

    def _write(self, name: SecretName, share: bytes) -> None:
        sealed = seal(self._box().public, share, self._context(name), secrets.token_bytes)
        make_private_folder(self.folder.parent)
        make_private_folder(self.folder)
        put_private(self.folder / str(name), bytes([FORMAT]) + sealed)
        sync_folder(self.folder)

    def _open(self, name: SecretName) -> bytes | None:
        with suppress(FileNotFoundError, InvalidInput):
            data = read_private(self.folder / str(name), _FILE_BYTES_MAX)
            if data[:1] == bytes([FORMAT]):
                return self._box().open(data[1:], self._context(name))
        return None

    def _box(self) -> BoxSecret:
        return BoxSecret(wide_hash(Domain.SAVED_SHARE, b"", key=self._home.keys.node.seed)[:32])

    def _context(self, name: SecretName) -> bytes:
        return self._home.founding.chain + str(name).encode()

    def _files(self) -> ShareFiles:
        return ShareFiles(self._home.layout.shares, self._home.founding.chain, self._home.node)


def _has_sharing(names: Collection[SecretName], sharing: tuple[int, int]) -> bool:
    """Tell whether one of the shares is of this sharing, or of a later one of the same key."""
    return any(name.sharing[0] == sharing[0] and name.sharing >= sharing for name in names)
