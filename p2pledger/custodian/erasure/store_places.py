"""Find out whether a home's records may also be in a store that an erasure does not reach."""

from dataclasses import dataclass
from pathlib import Path

from p2pledger.custodian.service.database import bucket_of
from p2pledger.home.home import Home
from p2pledger.home.paths import exists, glob, is_file
from p2pledger.primitives.errors import Unavailable
from p2pledger.records.objects import store_ids


@dataclass(frozen=True, slots=True)
class StorePlace:
    """Where a home keeps one custodian's records: its own vault, or a replica. All calls block."""

    home: Home
    custodian: bytes

    @staticmethod
    def own(home: Home) -> "StorePlace":
        """Return the place of the home's own vault."""
        return StorePlace(home, home.card.organisation)

    @property
    def folders(self) -> tuple[Path, ...]:
        """The nested folders that lead to the store, or did before it moved to a bucket."""
        layout = self.home.layout
        if self.custodian == self.home.card.organisation:
            return (layout.vault,)
        return layout.vault_copies, layout.vault_copies / self.custodian.hex()

    @property
    def _registers(self) -> list[Path]:
        if self.home.config.vault.store:
            return [self.home.layout.bucket_ids]
        return [store_ids.register_of(one) for one in self.folders]

    def accept_loss(self) -> None:
        """Give up the stores that were here before the present one, on the operator's word."""
        for register in self._registers:
            register.unlink(missing_ok=True)

    def begin_again(self) -> None:
        """Let a restore fill an empty folder. The earlier store stays unaccounted for, as it may only be unmounted."""
        for folder in () if self.home.config.vault.store else filter(store_ids.is_bare_mount_point, self.folders):
            store_ids.note_folder(folder)

    def require_present(self) -> None:
        """Raise Unavailable if the folder is a bare mount point, or was left behind by a move to a bucket."""
        if bucket := self.home.config.vault.store:
            if has_objects(self.folders[-1]):
                raise Unavailable(
                    f"{self.folders[-1]} still has records. Check that {bucket} has a copy of all, and delete it"
                )
        elif bare := next(filter(store_ids.is_bare_mount_point, self.folders), None):
            raise Unavailable(
                f"{bare} is empty, but has held a store. If its volume is not mounted, mount it. If the records are "
                "lost for good, add --accept-loss to 'erase run' or 'erase replica'"
            )

    def require_only_store(self) -> None:
        """Like `require_present`, and also if an earlier store in this place may come back. Raises StoreError too."""
        self.require_present()
        self._require_no_earlier_bucket()
        if (bucket := bucket_of(self.home)) is not None:
            store_ids.note_bucket(bucket, self.home.layout.bucket_ids)
        for folder in self.folders if bucket is None else ():
            store_ids.note_folder(folder)
        if register := next(filter(store_ids.is_unaccounted, self._registers), None):
            raise Unavailable(
                f"{bucket or self.folders[-1]} has replaced another store, which may still have these records. If "
                f"that is a volume, mount it. If it is destroyed, delete {register}"
            )

    def _require_no_earlier_bucket(self) -> None:
        if not self.home.config.vault.store and exists(register := self.home.layout.bucket_ids):
            raise Unavailable(
                "this home has used a bucket, which may still have these records, but vault.store is not set. Set it "
                f"as for the vault service. If you have left that bucket, destroy it, and delete {register}"
            )

    def prepare_certificate(self) -> str:
        """Like `require_only_store`, for a script, but return a warning if the operator removed the folder.

        Scripts of earlier releases restore a lost folder and then erase. So a home without `vault.auto_erase` goes on,
        and `doctor` fails until that store is accounted for.
        """
        self.require_present()
        self._require_no_earlier_bucket()
        try:
            self.require_only_store()
        except Unavailable as error:
            unaccounted = [*filter(store_ids.is_unaccounted, self._registers)]
            if (
                self.home.config.vault.auto_erase
                or not unaccounted
                or any(map(store_ids.may_be_unmounted, unaccounted))
            ):
                raise
            for register in unaccounted:
                store_ids.note_certificate(register)
            return str(error)
        return ""


def has_objects(folder: Path) -> bool:
    """Return whether a store in or below a folder has a record."""
    return any(is_file(path) for path in glob(folder, "**/objects/**/*"))
