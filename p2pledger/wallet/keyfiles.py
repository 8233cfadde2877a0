"""Read and write key files: a 32-byte secret in a file with mode 0600.

A key file is either encrypted with a passphrase (see `passphrase.py`) or a plain line of hexadecimal digits. Plain
files are for daemons and the demo, where nobody can type a passphrase. Wallet files (`keyring.py`) come in the same two
forms.
"""

from collections.abc import Callable
from pathlib import Path

from p2pledger.home.files import create_private, make_private_folder, read_private
from p2pledger.primitives.errors import ConfigError
from p2pledger.wallet.passphrase import Strength, is_sealed, seal, unseal

_FORMAT = "p2pledger/sealed-key/1"
_KEY_FILE_BYTES_MAX = 4096

Ask = Callable[[Path], str]
"""A function that returns the passphrase of an encrypted file."""


def create_key(path: Path, secret: bytes, passphrase: str | None, strength: Strength = "moderate") -> None:
    """Write a 32-byte secret, encrypted unless `passphrase` is None. Raises InvalidInput if the file exists."""
    assert len(secret) == 32, "a key file holds 32 bytes"
    make_private_folder(path.parent)
    plain = secret.hex().encode() + b"\n"
    create_private(path, plain if passphrase is None else seal(secret, passphrase, strength, _FORMAT))


def read_key(path: Path, ask: Ask | None = None) -> bytes:
    """Return the 32-byte secret in a key file. `ask` is called only if the file is encrypted.

    Raises ConfigError if the file is missing, malformed, a symbolic link, owned by another user or accessible to
    others, or if its passphrase is wrong or unavailable.
    """
    secret, _ = read_secret(path, _KEY_FILE_BYTES_MAX, _FORMAT, ask)
    if len(secret) != 32:
        raise ConfigError(f"key file {path} holds {len(secret)} bytes, a key has 32")
    return secret


def read_secret(path: Path, bytes_max: int, form: str, ask: Ask | None) -> tuple[bytes, str | None]:
    """Return a private file's payload and its passphrase (None if unencrypted). Raises ConfigError like `read_key`."""
    try:
        text = read_private(path, bytes_max)
    except FileNotFoundError as error:
        raise ConfigError(f"key file {path} is missing; restore it from a backup or make a new one") from error
    if is_sealed(text):
        if ask is None:
            raise ConfigError(f"key file {path} is encrypted, and its passphrase cannot be asked for here")
        passphrase = ask(path)
        return unseal(path, text, passphrase, form), passphrase
    try:
        return bytes.fromhex(text.decode("ascii")), None
    except ValueError as error:
        raise ConfigError(f"key file {path} does not hold hexadecimal digits") from error
