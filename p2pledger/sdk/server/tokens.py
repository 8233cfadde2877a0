"""Create, check and revoke the applications' bearer tokens. The file holds only their hashes."""

import fcntl
import os
import re
import secrets
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Literal, TypeAlias

import msgspec

from p2pledger.health.deployed.catalogue import check_name
from p2pledger.home.files import make_private_folder, put_private, read_private, sync_folder
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import ConfigError, InvalidInput
from p2pledger.primitives.json_text import read_members

Permission: TypeAlias = Literal["read", "call"]

FORMAT = 1
ALL_CONTRACTS = "*"
TOKENS_MAX = 1_000
_PREFIX = "p2pl_"
"""Lets secret scanners recognise a token."""
_FILE_BYTES_MAX = 64 * 1024 * 1024


class ApiToken(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What one token may do. An application can have several, which share its idempotency keys."""

    application: str
    sha256: str
    contracts: tuple[str, ...]
    permissions: tuple[Permission, ...]
    created_ms: int

    @property
    def id(self) -> str:
        """A name for the token that does not reveal it."""
        return self.sha256[:8]

    def covers(self, contract: str) -> bool:
        return contract in self.contracts or ALL_CONTRACTS in self.contracts


class _Version(msgspec.Struct):
    format: int


class _Stored(msgspec.Struct, forbid_unknown_fields=True):
    format: int
    tokens: list[ApiToken]


class TokenFile:
    """The tokens in the API's folder. Changes by other processes count at once. Methods raise ConfigError."""

    def __init__(self, folder: Path) -> None:
        self._folder, self._path = folder, folder / "tokens.json"
        self._stamp: object = None
        self._by_hash: dict[str, ApiToken] = {}

    def all(self) -> list[ApiToken]:
        """Return the tokens, oldest first."""
        try:
            data = read_private(self._path, _FILE_BYTES_MAX)
            if (found := read_members(_Version, data, "a token file").format) != FORMAT:
                raise InvalidInput(f"it has format {found}, but this release reads only format {FORMAT}")
            return read_members(_Stored, data, "a token file").tokens
        except FileNotFoundError:
            return []
        except InvalidInput as error:
            raise ConfigError(f"{self._path}: {error}; restore it, or delete it and create new tokens") from error

    def find(self, secret: str) -> ApiToken | None:
        """Return the token with this secret, or None. Only hashes are compared, so timing reveals nothing."""
        try:
            status = self._path.stat()
        except FileNotFoundError:
            return None
        except OSError as error:
            raise ConfigError(f"{self._path} cannot be read: {error.strerror}") from error
        stamp = (status.st_ino, status.st_ctime_ns, status.st_size)
        if stamp != self._stamp:
            self._by_hash, self._stamp = {one.sha256: one for one in self.all()}, stamp
        return self._by_hash.get(_hash(secret))

    def create(
        self, application: str, contracts: Sequence[str], permissions: Sequence[Permission], now_ms: int
    ) -> tuple[ApiToken, str]:
        """Store a new token, and return it with its secret. Raises InvalidInput."""
        if not re.fullmatch(r"[a-z][a-z0-9-]{0,31}", application):
            raise InvalidInput("an application's name has up to 32 of a-z, 0-9 and -, and starts with a letter")
        for name in set(contracts) - {ALL_CONTRACTS}:
            check_name(name)
        secret = _PREFIX + secrets.token_urlsafe(32)
        token = ApiToken(application, _hash(secret), tuple(sorted(set(contracts))), tuple(permissions), now_ms)
        with self._changing() as tokens:
            if len(tokens) >= TOKENS_MAX:
                raise InvalidInput(f"there are already {TOKENS_MAX} tokens; revoke some first")
            tokens.append(token)
        return token, secret

    def revoke(self, application: str, token_id: str | None = None) -> list[ApiToken]:
        """Delete an application's tokens, or only the one with this id, and return them. Raises InvalidInput."""
        with self._changing() as tokens:
            revoked = [one for one in tokens if one.application == application and token_id in (None, one.id)]
            if not revoked:
                raise InvalidInput("there is no such token; see 'p2pledger api token list'")
            tokens[:] = [one for one in tokens if one not in revoked]
        return revoked

    @contextmanager
    def _changing(self) -> Iterator[list[ApiToken]]:
        """Yield the tokens under a lock, and store them afterwards."""
        make_private_folder(self._folder)
        descriptor = os.open(self._folder, os.O_RDONLY)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX)
            tokens = self.all()
            yield tokens
            put_private(self._path, msgspec.json.format(msgspec.json.encode(_Stored(FORMAT, tokens))) + b"\n")
            sync_folder(self._folder)
        finally:
            os.close(descriptor)


def _hash(secret: str) -> str:
    return sha256(secret.encode()).hex()
