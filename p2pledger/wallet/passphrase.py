"""Encrypt secrets with a passphrase, using Argon2id for key derivation and XChaCha20-Poly1305 for encryption.

The file stores the Argon2id parameters. They are bounded, so that a malicious file cannot exhaust memory, and
authenticated, so that they cannot be weakened. A checksum distinguishes a damaged file from a wrong passphrase. An
attacker can recompute the checksum, but decryption then fails.
"""

import json
import secrets
import unicodedata
from contextlib import suppress
from pathlib import Path
from typing import Any, Literal

from nacl.exceptions import CryptoError
from nacl.exceptions import RuntimeError as OutOfMemory
from nacl.pwhash import argon2id

from p2pledger.client.encryption import decrypt, encrypt
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import ConfigError, InvalidInput
from p2pledger.primitives.json_text import read_json

MEMORY_MAX = 1024 * 1024 * 1024
"""The most memory that a file may ask Argon2id to use."""
OPERATIONS_MAX = 16

Strength = Literal["interactive", "moderate"]
_LEVELS: dict[Strength, tuple[int, int]] = {
    "interactive": (argon2id.OPSLIMIT_INTERACTIVE, argon2id.MEMLIMIT_INTERACTIVE),
    "moderate": (argon2id.OPSLIMIT_MODERATE, argon2id.MEMLIMIT_MODERATE),
}
_HEADER = ("format", "kdf", "operations", "memory", "salt")
_FIELDS = (*_HEADER, "nonce", "box")


def is_sealed(text: bytes) -> bool:
    """Return whether a file's contents are encrypted, rather than plain hexadecimal digits."""
    return text.startswith(b"{")


def seal(payload: bytes, passphrase: str, strength: Strength, form: str) -> bytes:
    """Encrypt a payload and return the contents of a file in format `form`. Raises InvalidInput for an empty
    passphrase.
    """
    if not passphrase:
        raise InvalidInput("an empty passphrase protects nothing; ask for a plain key file instead")
    normal = _normal(passphrase)
    operations, memory = _LEVELS[strength]
    salt = secrets.token_bytes(argon2id.SALTBYTES)
    header = {"format": form, "kdf": "argon2id", "operations": operations, "memory": memory, "salt": salt.hex()}
    key = _key(normal, salt, operations, memory)
    nonce, box = encrypt(key, payload, _bytes_of(header, _HEADER))
    parts = {**header, "nonce": nonce.hex(), "box": box.hex()}
    return json.dumps({**parts, "checksum": _checksum(parts)}, indent=1).encode() + b"\n"


def unseal(path: Path, text: bytes, passphrase: str, form: str) -> bytes:
    """Decrypt a file and return its payload.

    Raises ConfigError, which says whether the cause is an unknown format, excessive parameters, a damaged file, too
    little memory or a wrong passphrase.
    """
    try:
        parts = read_json(text.decode(), "a key file")
        header = _bytes_of(parts, _HEADER)
        salt, nonce, box = (bytes.fromhex(parts[name]) for name in ("salt", "nonce", "box"))
        operations, memory, checksum = int(parts["operations"]), int(parts["memory"]), parts["checksum"]
    except (InvalidInput, ValueError, KeyError, TypeError) as error:
        raise ConfigError(f"key file {path} is damaged: {error}; restore it from a backup") from error
    if parts["format"] != form or parts["kdf"] != "argon2id":
        raise ConfigError(f"key file {path} is of format {parts['format']!r}, this version reads {form!r}")
    if not 1 <= operations <= OPERATIONS_MAX or not 8192 <= memory <= MEMORY_MAX:
        raise ConfigError(
            f"key file {path} asks for {operations} Argon2id passes over {memory} bytes, more than is ever used or "
            f"below the minimum. The limits are 1 to {OPERATIONS_MAX} passes and 8192 to {MEMORY_MAX} bytes; "
            "restore the file from a backup"
        )
    if checksum != _checksum(parts):
        raise ConfigError(f"key file {path} is damaged: the file was changed after it was written; restore a backup")
    normal = _normal(passphrase)
    for candidate in dict.fromkeys((normal, passphrase, unicodedata.normalize("NFD", normal))):
        key = _key(candidate, salt, operations, memory)
        with suppress(InvalidInput, CryptoError, ValueError):
            return decrypt(key, nonce, box, header)
    raise ConfigError(f"key file {path} is intact but cannot be decrypted: wrong passphrase; try again")


def _normal(passphrase: str) -> str:
    """Normalise a passphrase as in RFC 8265: composed letters and one kind of space, preserving case.

    Release 0.1.0 did not normalise, so `unseal` also tries other forms. Raises InvalidInput.
    """
    if any("\ud800" <= letter <= "\udfff" for letter in passphrase):
        raise InvalidInput("the passphrase did not arrive as text: set the terminal and its locale to UTF-8")
    composed = unicodedata.normalize("NFC", passphrase)
    return "".join(" " if unicodedata.category(letter) == "Zs" else letter for letter in composed)


def _key(passphrase: str, salt: bytes, operations: int, memory: int) -> bytes:
    try:
        return argon2id.kdf(32, passphrase.encode(), salt, opslimit=operations, memlimit=memory)
    except OutOfMemory as error:
        raise ConfigError(
            f"cannot check the passphrase: that needs {memory // 2**20} MiB of free memory. "
            "Close programs, or raise the memory limit of the container"
        ) from error


def _checksum(parts: dict[str, Any]) -> str:
    return sha256(_bytes_of(parts, _FIELDS)).hex()


def _bytes_of(parts: dict[str, Any], names: tuple[str, ...]) -> bytes:
    return encode(tuple(parts[name] for name in names))
