"""The stores of one home or gateway, which are either all in its folder or all on its server."""

import shlex
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Literal

from p2pledger.home.paths import exists, glob
from p2pledger.home.store_settings import Location, Server
from p2pledger.primitives.errors import ConfigError
from p2pledger.service.database.files import is_database
from p2pledger.service.database.marker import MARKER, read_marker


@dataclass(frozen=True, slots=True)
class StoreFolder:
    """The stores that follow one `store.url`. A spool, which is always a file, is not among them."""

    root: Path
    owner: Literal["home", "gateway"]
    files: tuple[str, ...]
    """The files of these stores, as patterns relative to `root`. The first is the main store, which is backed up."""
    server: Server | None
    journal: Literal["rollback", "wal"] = "rollback"

    @property
    def main(self) -> Location:
        """The main store, where the settings say it is."""
        return Location(self.root / self.files[0], self.server, self.journal, detects_restores=True)

    def checked(self) -> "StoreFolder":
        """Return this, unless the settings lead away from the data. Raises ConfigError or UnusableStore."""
        if self.server is None and (marker := read_marker(self.root)) is not None:
            variable = "P2PLEDGER_STORE__URL" if self.owner == "home" else "P2PLEDGER_GATEWAY_STORE_URL"
            raise ConfigError(
                f"the stores of {self.root} are in {marker.server}, but store.url is not set. Set it, or {variable}, "
                f"as for the services. To return to SQLite, set it too, and run {self.command('move --back')}"
            )
        if self.server is not None and (found := self.embedded()):
            raise ConfigError(
                f"store.url is set, but there is data in {found[0].file}. If a move was interrupted, repeat its "
                f"command, with --back if it had that. To move the data to the server, run {self.command('move')}. "
                "If the server already has newer data, run "
                f"{self.command('join')}. To use the file, remove store.url"
            )
        return self

    def is_on_server(self) -> bool:
        """Return whether the main store's data is on a server, even if this process lacks the URL."""
        return not is_database(self.main.file) and (self.server is not None or exists(self.root / MARKER))

    def embedded(self) -> list[Location]:
        """Return the stores that exist as files, whatever the settings say."""
        found = (file for pattern in self.files for file in sorted(glob(self.root, pattern)) if is_database(file))
        return [self.file_of(file.stem) for file in found]

    def file_of(self, name: str) -> Location:
        """Return where the store with this name is while it is embedded."""
        if name == self.main.name:
            return replace(self.main, server=None)
        pattern = next((Path(one) for one in self.files if fnmatchcase(name, Path(one).stem)), Path())
        return Location(self.root / pattern.parent / f"{name}.db")

    def command(self, words: str) -> str:
        """Return a `store` command for this folder, in quotes."""
        return f"'p2pledger store {words} --{self.owner} {shlex.quote(str(self.root))}'"
