"""Secrets in a file that opens with a passphrase: Argon2id makes the key, XChaCha20-Poly1305 seals (F-20).

The file says which parameters made the key. They are bounded, so that a planted file cannot take a machine's memory,
and authenticated, so that nobody makes them cheaper. A checksum over all of it tells damage from a wrong passphrase:
whoever changes a file on purpose can mend the checksum, and then the seal does not open.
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
"""A file must not make us take more memory than any level asks for."""
OPERATIONS_MAX = 16

Strength = Literal["interactive", "moderate"]
_LEVELS: dict[Strength, tuple[int, int]] = {
    "interactive": (argon2id.OPSLIMIT_INTERACTIVE, argon2id.MEMLIMIT_INTERACTIVE),
    "moderate": (argon2id.OPSLIMIT_MODERATE, argon2id.MEMLIMIT_MODERATE),
}
_HEADER = ("format", "kdf", "operations", "memory", "salt")
_FIELDS = (*_HEADER, "nonce", "box")


def is_sealed(text: bytes) -> bool:
    """Whether this is what `seal` wrote, and not a plain line of digits."""
    return text.startswith(b"{")


def seal(payload: bytes, passphrase: str, strength: Strength, form: str) -> bytes:
    """The text of a file of this format that opens with `passphrase`; raises InvalidInput for an empty one."""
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
    """The payload of a sealed file.

    Raises ConfigError that says which it is: another format, parameters beyond all levels, a damaged file, too little
    memory to try, or a whole file that this passphrase does not open.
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
        raise ConfigError(f"key file {path} asks for {operations} passes over {memory} bytes, more than is ever used")
    if checksum != _checksum(parts):
        raise ConfigError(f"key file {path} is damaged: the file was changed after it was written; restore a backup")
    normal = _normal(passphrase)
    for candidate in dict.fromkeys((normal, passphrase, unicodedata.normalize("NFD", normal))):
        key = _key(candidate, salt, operations, memory)
        with suppress(InvalidInput, CryptoError, ValueError):
            return decrypt(key, nonce, box, header)
    raise ConfigError(f"key file {path} is whole and does not open: wrong passphrase; try again")


def _normal(passphrase: str) -> str:
    """The same text from every keyboard, as RFC 8265 has it: composed letters, one kind of space; case counts.

    Files of release 0.1.0 are sealed with what was typed, so opening tries other forms, too. Raises InvalidInput.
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
            f"a passphrase needs {memory // 2**20} MiB of free memory, and there is less: it was not tried. "
            "Close programs, or raise the memory limit of the container"
        ) from error


def _checksum(parts: dict[str, Any]) -> str:
    return sha256(_bytes_of(parts, _FIELDS)).hex()


def _bytes_of(parts: dict[str, Any], names: tuple[str, ...]) -> bytes:
    return encode(tuple(parts[name] for name in names))
