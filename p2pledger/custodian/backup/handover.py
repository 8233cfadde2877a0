"""Hand a closing custodian's records over to the member that succeeds it.

The custodian's id is part of every patient id, commitment and key capsule, so the records stay under that id and the
successor takes over the custodian's keys and duties. It runs them in a second home, with new node keys, like any
custodian without a validator. Consents, indexes, logs and wallets thus stay valid, and nothing is re-encrypted.

A handover file is a mark, a random key that is sealed to the successor's box key, and an encrypted tar stream.
"""

import os
import re
import secrets
import shutil
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from io import BytesIO
from pathlib import Path
from tempfile import TemporaryDirectory

from nacl.bindings import crypto_box_seal

from p2pledger.custodian.backup.encrypted_stream import DecryptingReader, EncryptingWriter
from p2pledger.custodian.daemon import committed_roots, own_store
from p2pledger.home.address_book import update_address_book
from p2pledger.home.files import make_folder, read_text, sync_folder, write_new
from p2pledger.home.home import Home
from p2pledger.home.layout import Layout
from p2pledger.home.paths import exists, glob, is_file
from p2pledger.node.genesis.ceremony import card_from_json, init_machine, install_genesis
from p2pledger.node.maintenance.resync import Progress
from p2pledger.primitives.errors import InvalidInput, ProofError, Rejected, StoreError
from p2pledger.records.objects.objects import OBJECT_BYTES_MAX, DirectoryStore
from p2pledger.records.vault import Vault, names_of
from p2pledger.service.database.copies import copy_to_file
from p2pledger.service.database.service_stores import service_stores

_FORMAT = 2
"""Format 1 has the same layout. But its readers would overlook what is now in the database instead of in files."""
_MARK = b"p2pl/handover/%d\n"
_SEALED_KEY_BYTES = 80
_KEYS = ("account.key", "account.now", "box.key")
_FOLDERS = ("labels", "emergency", "erasures", "guardian-cards", "vitals")
"""What a custodian keeps about its patients besides the vault and the database. Nothing of the node is handed over."""
_FORMER = "former"
"""The folder in the tar stream for the organisation's keys and its old member card."""


@dataclass(frozen=True, slots=True)
class _FileKey:
    path: Path
    set_id: bytes
    """The start of the chain id."""
    key: bytes = field(repr=False)


def write_handover(home: Home, successor_box: bytes, target: Path, progress: Progress) -> int:
    """Write a handover file and return the number of records in it.

    Raises InvalidInput, ConfigError, ProofError or StoreError.
    """
    if exists(target):
        raise InvalidInput(f"{target} already exists and is not overwritten")
    partial = target.with_name(f"{target.name}.partial")
    key = _FileKey(target, home.founding.chain[:16], secrets.token_bytes(32))
    try:
        with partial.open("wb") as file:
            file.write(_MARK % _FORMAT + crypto_box_seal(key.key, successor_box))
            stream = EncryptingWriter(file, key)
            with tarfile.open(fileobj=stream, mode="w|", dereference=True) as tar:  # type: ignore[call-overload]
                _add_files(tar, home.layout)
                _add_database(tar, home, progress)
                records = _add_vault(tar, home, progress)
            stream.finish()
            file.flush()
            os.fsync(file.fileno())
        partial.rename(target)
    except Rejected as error:
        raise ProofError(f"the vault is incomplete: {error.detail}. Run 'p2pledger vault repair --restore'") from error
    except OSError as error:
        raise StoreError(f"{target} cannot be written: {error}") from error
    finally:
        partial.unlink(missing_ok=True)
    return records


def _add_files(tar: tarfile.TarFile, layout: Layout) -> None:
    for path in (layout.card, *(layout.office / name for name in _KEYS)):
        if exists(path):
            tar.add(path, f"{_FORMER}/{path.name}")
    for folder in _FOLDERS:
        for path in filter(is_file, sorted(glob(layout.root / folder, "**/*"))):
            tar.add(path, str(path.relative_to(layout.root)))


def _add_database(tar: tarfile.TarFile, home: Home, progress: Progress) -> None:
    """Add the custodian service's database as a file, also if it is on a server."""
    database = service_stores(home).checked().main
    if database.exists():
        with TemporaryDirectory(dir=home.layout.root) as scratch:
            copy_to_file(database, path := Path(scratch) / database.file.name, progress)
            tar.add(path, path.name)


def _add_vault(tar: tarfile.TarFile, home: Home, progress: Progress) -> int:
    """Add every batch that the vault or the chain lists, and count the records. Raises Rejected if any is missing."""
    vault, records = Vault(own_store(home), home.office().box), 0
    batches = sorted({*vault.batches(), *(committed_roots(home) or ())})
    for done, batch in enumerate(batches):
        progress("copying the vault", done, len(batches))
        entries = vault.manifest(batch).entries
        records += len(entries)
        for name in (*(name for entry in entries for name in names_of(entry)), batch):
            data, member = vault.store.get(name), tarfile.TarInfo(f"vault/{name.hex()}")
            member.size = len(data)
            tar.addfile(member, BytesIO(data))
    return records


@contextmanager
def taking_over(source: Path, successor: Home, root: Path, settings: str, progress: Progress) -> Iterator[Home]:
    """Unpack a handover file into a new home for the caller to check. It becomes `root` only if the block succeeds.

    Raises InvalidInput, ConfigError, ProofError or StoreError.
    """
    if exists(root):
        raise InvalidInput(f"{root} already exists; the records need a new home of their own")
    try:
        make_folder(root.parent)
        with TemporaryDirectory(prefix=f"{root.name}.partial-", dir=root.parent) as scratch:
            layout = Layout(Path(scratch) / "home")
            make_folder(layout.root)
            _unpack(source, successor, layout, progress)
            _make_home(layout, successor, settings)
            yield Home.load(layout.root, {})
            layout.root.rename(root)
        sync_folder(root.parent)
    except OSError as error:
        raise StoreError(f"{source} cannot be unpacked into {root}: {error}") from error


def _unpack(source: Path, successor: Home, layout: Layout, progress: Progress) -> None:
    store, size, box = DirectoryStore(layout.vault), source.stat().st_size, successor.office().box
    with source.open("rb") as file:
        if (mark := re.fullmatch(rb"p2pl/handover/([1-9]\d*)\n", file.readline(32))) is None:
            raise InvalidInput(f"{source} was not written by 'p2pledger member hand-over'")
        if int(mark[1]) > _FORMAT:
            raise InvalidInput(
                f"{source} has format {int(mark[1])}, which this release does not know. Install a newer one"
            )
        try:
            key = _FileKey(source, successor.founding.chain[:16], box.open(file.read(_SEALED_KEY_BYTES)))
        except InvalidInput as error:
            raise InvalidInput(f"{source} is damaged, or is for another member than {successor.card.name}") from error
        stream = DecryptingReader(file, key)
        try:
            with tarfile.open(fileobj=stream, mode="r|") as tar:  # type: ignore[call-overload]
                for member in tar:
                    progress("unpacking", file.tell(), size)
                    _extract(tar, member, layout, store)
        except (tarfile.TarError, ValueError) as error:
            raise ProofError(f"{source} is not a valid handover: {error}") from error
        stream.finish()


def _extract(tar: tarfile.TarFile, member: tarfile.TarInfo, layout: Layout, store: DirectoryStore) -> None:
    """Write one file. The stream comes from another organisation, so it may not bring settings or leave the home."""
    top, *rest = member.name.split("/")
    content = tar.extractfile(member) if member.isfile() and ".." not in rest else None
    if content is not None and top == "vault" and member.size <= OBJECT_BYTES_MAX:
        store.put(bytes.fromhex("".join(rest)), content.read())
    elif content is not None and top in (_FORMER, layout.office_tables.name, *_FOLDERS):
        path = layout.root.joinpath(top, *rest)
        make_folder(path.parent)
        path.touch(0o600)
        with path.open("wb") as file:
            shutil.copyfileobj(content, file)
            file.flush()
            os.fsync(file.fileno())
    else:
        raise ValueError(f"it contains {member.name!r}")


def _make_home(layout: Layout, successor: Home, settings: str) -> None:
    former = layout.root / _FORMER
    init_machine(layout.root, card_from_json(read_text(former / "card.json"), "the handover's card").card, former)
    for name in _KEYS:
        if exists(former / name):
            (former / name).rename(layout.keys / name)
    sync_folder(layout.keys)
    shutil.rmtree(former)
    install_genesis(layout.root, successor.founding.signed, joins=True)
    update_address_book(layout.address_book, successor.founding, successor.address_book)
    write_new(layout.config, settings.encode())


def open_all(home: Home, roots: dict[bytes, bytes], progress: Progress) -> int:
    """Decrypt and count a new home's records, and compare them with the chain's `roots`. Raises ProofError."""
    vault, records = Vault(own_store(home), home.office().box), 0
    batches = sorted({*vault.batches(), *roots})
    for done, batch in enumerate(batches):
        progress("opening records", done, len(batches))
        try:
            manifest = vault.manifest(batch)
            if batch in roots and manifest.root() != roots[batch]:
                raise ProofError(f"batch {batch.hex()} in the handover differs from the chain; ask for a new handover")
            for entry in manifest.entries:
                vault.open_entry(manifest, entry)
        except Rejected as error:
            raise ProofError(f"the handover is incomplete: {error.detail}. Ask for a new one") from error
        records += len(manifest.entries)
    return records
