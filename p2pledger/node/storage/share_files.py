"""Store a validator's threshold key seeds and shares, and requests to start a ceremony, as files in `shares/`.

    seed-1-0-0  share-1-0-0   kind, key epoch, share epoch, attempt; 0600 in a 0700 folder
    wish-1-1                  key epoch, share epoch; written by 'p2pledger chain threshold-key', removed by the node

The secrets are not kept in LMDB, where deleted data survives in free pages and copies: an old share must be gone once
there is a new one (I-10). `files.erase_private` explains the limits of erasing a file.
"""

import os
import re
from contextlib import suppress
from pathlib import Path

from p2pledger.health.threshold.dkg import CeremonyId
from p2pledger.health.threshold_key.key_keeper import CeremonyRequest, SecretName
from p2pledger.home.files import erase_private, make_private_folder, put_private, read_private, sync_folder
from p2pledger.node.storage.environment import seal, unseal
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import InvalidInput, UnusableStore
from p2pledger.primitives.ids import Bytes32, ChainId, NodeId

_FILE_BYTES_MAX = 512
_SECRET = re.compile(r"(seed|share)-([0-9]{1,19})-([0-9]{1,19})-([0-9]{1,19})")
_WISH = re.compile(r"wish-([0-9]{1,19})-([0-9]{1,19})")


class _Kept(Record, frozen=True):
    chain: ChainId
    node: NodeId
    name: SecretName
    secret: Bytes32


class ShareFiles:
    """The folder with one node's secret seeds and shares of the threshold key, for one chain."""

    def __init__(self, folder: Path, chain: ChainId, node: NodeId) -> None:
        """Create the folder if necessary. Raises ConfigError if other users can access it."""
        make_private_folder(folder)
        self.folder = folder
        self._chain = chain
        self._node = node

    def load(self) -> dict[SecretName, bytes]:
        """Return all stored seeds and key shares, and erase any files that a crash left half written or half erased.

        Raises StoreError if a secret is damaged or belongs to another node, and ConfigError if other users can read its
        file.
        """
        found = {}
        for path in sorted(self.folder.iterdir()):
            if path.name.startswith("."):
                erase_private(path)
            elif (name := secret_named(path.name)) is not None:
                data = read_private(path, _FILE_BYTES_MAX)
                if data and not any(data):
                    erase_private(path)
                else:
                    found[name] = self._secret(path, name, data)
        return found

    def read(self, name: SecretName) -> bytes | None:
        """Return one secret, or None if it is gone. This is safe while the node runs. Raises as `load` does."""
        path = self.folder / str(name)
        try:
            data = read_private(path, _FILE_BYTES_MAX)
        except FileNotFoundError:
            return None
        return self._secret(path, name, data) if any(data) else None

    def write(self, name: SecretName, secret: bytes) -> None:
        """Write a secret durably. Raises StoreError."""
        path = self.folder / str(name)
        erase_private(path)  # a rename alone would leave the old bytes on the disk
        put_private(path, seal(encode(_Kept(self._chain, self._node, name, Bytes32(secret)))))
        sync_folder(self.folder)

    def erase(self, name: SecretName) -> None:
        """Erase a secret. Raises StoreError, because a node that cannot delete a share must stop."""
        erase_private(self.folder / str(name))

    def names(self) -> list[SecretName]:
        """Return the names of the stored secrets. It opens no file, so it is safe while the node runs."""
        return [name for path in sorted(self.folder.iterdir()) if (name := secret_named(path.name)) is not None]

    def _secret(self, path: Path, name: SecretName, data: bytes) -> bytes:
        try:
            kept = decode(_Kept, unseal(data, str(path)), _FILE_BYTES_MAX)
        except InvalidInput as error:
            raise UnusableStore(f"{path} is damaged: {error}") from error
        if (kept.chain, kept.node, kept.name) != (self._chain, self._node, name):
            raise UnusableStore(
                f"{path} does not belong here: it is the secret {kept.name} of node {kept.node.hex()}, chain "
                f"{kept.chain.hex()}"
            )
        return kept.secret

    # Requests to start a ceremony

    def wishes(self) -> set[CeremonyRequest]:
        """Return the threshold key ceremonies (key generations or resharings) that the operator has requested."""
        matches = (_WISH.fullmatch(name) for name in os.listdir(self.folder))
        return {CeremonyRequest(int(match[1]), int(match[2])) for match in matches if match is not None}

    def wish(self, wish: CeremonyRequest) -> None:
        """Durably request a key generation or resharing.

        The node sees it while running or at its next start. Raises StoreError.
        """
        put_private(self.folder / str(wish), b"")
        sync_folder(self.folder)

    def drop(self, wish: CeremonyRequest) -> None:
        """Remove the operator's request for a key generation or resharing."""
        with suppress(FileNotFoundError):
            (self.folder / str(wish)).unlink()


def secret_named(text: str) -> SecretName | None:
    """Return the secret that a file of this name holds, or None if it is another kind of file."""
    match = _SECRET.fullmatch(text)
    if match is None:
        return None
    key_epoch, share_epoch, attempt = (int(number) for number in match.groups()[1:])
    return SecretName("seed" if match[1] == "seed" else "share", CeremonyId(key_epoch, share_epoch, attempt))
