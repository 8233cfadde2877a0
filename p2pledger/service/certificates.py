"""Serve a renewed TLS certificate without a restart."""

import ssl
from collections.abc import Callable, Iterable
from pathlib import Path

import structlog

from p2pledger.primitives.errors import ConfigError

_log = structlog.get_logger()


class RenewableTls:
    """A port's TLS context, which is loaded again when one of its files has changed."""

    def __init__(self, load: Callable[[], ssl.SSLContext | None], files: Iterable[Path]) -> None:
        """Load the context, which is None for a port without TLS. Raises what `load` does."""
        self._load, self._files = load, tuple(files)
        self._versions = self._read_versions()
        self._context = load()

    def current(self) -> ssl.SSLContext | None:
        """Return the context for a new connection. While the files are unusable, as during a renewal, keep the last."""
        versions = self._read_versions()
        if versions != self._versions:
            self._versions = versions
            try:
                self._context = self._load()
                _log.info("certificate_reloaded", file=str(self._files[0]))
            except (OSError, ConfigError) as error:
                _log.warning("certificate_not_reloaded", file=str(self._files[0]), reason=str(error))
        return self._context

    def _read_versions(self) -> list[tuple[int, int, int]]:
        try:
            return [(one.st_ino, one.st_size, one.st_ctime_ns) for one in map(Path.stat, self._files)]
        except OSError:
            return []
