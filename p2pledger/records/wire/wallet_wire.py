"""The messages with which a vault keeps a copy of a patient's wallet. Vaults up to release 0.3.0 refuse them.

The browser encrypts the copy and derives its name, both from the secret of a passkey. The vault never gets that secret.
"""

from typing import Annotated, TypeAlias

from msgspec import Meta

from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import Bytes16, Bytes32

WALLET_COPY_BYTES_MAX = 256 * 1024
"""A new patient's copy takes 4 KiB. The rest is for the browser's notes, such as the cards of guardians."""


class KeepWalletCopy(Record, frozen=True, tag=265):
    """Store or replace a copy of the calling patient's wallet. Reply: Done, once it is durable.

    Fails with E_NOT_OWNER if another patient has a copy of this name.
    """

    pid: Bytes16
    name: Bytes32
    sealed: Annotated[bytes, Meta(min_length=1, max_length=WALLET_COPY_BYTES_MAX)]


class FetchWalletCopy(Record, frozen=True, tag=266):
    """Fetch the wallet copy of this name. Any key may ask, because its owner has lost hers. Reply: WalletCopyReply."""

    name: Bytes32


class WalletCopyReply(Record, frozen=True, tag=266):
    """An encrypted wallet copy, or None if the vault has none of that name."""

    sealed: bytes | None


WalletCopyRequest: TypeAlias = KeepWalletCopy | FetchWalletCopy
