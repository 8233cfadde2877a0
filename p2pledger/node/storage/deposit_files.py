"""Store a validator's deposit keys, one per file (`deposit-1`), with mode 0600 in a 0700 folder.

Unlike key shares, deposit keys are never replaced or erased, because data encrypted to one needs it for ever. They
therefore belong in the backup of a member's keys.
"""

import re
from pathlib import Path

from p2pledger.home.files import create_private, erase_private, make_private_folder, read_private
from p2pledger.node.storage.environment import seal, unseal
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import InvalidInput, UnusableStore
from p2pledger.primitives.ids import U64, Bytes32, ChainId, NodeId

_FILE_BYTES_MAX = 512
_NAME = re.compile(r"deposit-([0-9]{1,9})")


class _Kept(Record, frozen=True):
    chain: ChainId
    node: NodeId
    number: U64
    secret: Bytes32


class DepositFiles:
    """The folder with one node's deposit keys for one chain.

    Shares of one-time record secrets are encrypted to these keys.
    """

    def __init__(self, folder: Path, chain: ChainId, node: NodeId) -> None:
        """Create the folder if necessary. Raises ConfigError if other users can access it."""
        make_private_folder(folder)
        self.folder = folder
        self._chain = chain
        self._node = node

    def load(self) -> dict[int, bytes]:
        """Return all deposit keys by number, and erase any temporary files that a crash left behind.

        Raises StoreError if a key is damaged or belongs to another node, and ConfigError if other users can read its
        file.
        """
        found = {}
        for path in sorted(self.folder.iterdir()):
            match = _NAME.fullmatch(path.name)
            if path.name.startswith("."):
                erase_private(path)
            elif match is not None:
                found[int(match[1])] = self._read(path, int(match[1]))
        return found

    def write(self, number: int, secret: bytes) -> None:
        """Write a key durably. Raises StoreError, or InvalidInput if a key with this number exists."""
        kept = _Kept(self._chain, self._node, number, Bytes32(secret))
        create_private(self.folder / f"deposit-{number}", seal(encode(kept)))

    def _read(self, path: Path, number: int) -> bytes:
        try:
            kept = decode(_Kept, unseal(read_private(path, _FILE_BYTES_MAX), str(path)), _FILE_BYTES_MAX)
        except InvalidInput as error:
            raise UnusableStore(f"{path} is damaged: {error}") from error
        if (kept.chain, kept.node, kept.number) != (self._chain, self._node, number):
            raise UnusableStore(
                f"{path} does not belong here: it is deposit key {kept.number} of node {kept.node.hex()}, chain "
                f"{kept.chain.hex()}"
            )
        return kept.secret
