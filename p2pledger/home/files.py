"""Read, write and erase files, most of which only their owner may access. Reads are bounded, and writes are atomic.

A secret file is refused before any of it is read if it is a symbolic link, has another owner, or is accessible to other
users.
"""

import errno
import os
import stat
from contextlib import suppress
from pathlib import Path

from p2pledger.home.paths import is_dir
from p2pledger.primitives.errors import ConfigError, InvalidInput, StoreError
from p2pledger.primitives.text import text_of

TEXT_BYTES_MAX = 64 * 1024
_NEW = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
_READ = os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC | os.O_NONBLOCK  # O_NONBLOCK: a FIFO in its place must not hang us
_READ_ONLY_ADVICE = "if a systemd unit runs this, add the folder to its ReadWritePaths="


def write_failure(error: OSError) -> str:
    """Say why a write has failed. To a service, every folder is read-only unless its unit names it."""
    return f"{error.strerror}; {_READ_ONLY_ADVICE}" if error.errno == errno.EROFS else str(error.strerror)


def make_folder(path: Path, mode: int = 0o700) -> None:
    """Create a folder and its parents durably, unless it exists. Raises OSError."""
    if is_dir(path):
        return
    make_folder(path.parent, 0o777)
    path.mkdir(mode=mode, exist_ok=True)
    sync_folder(path.parent)


def make_private_folder(path: Path) -> None:
    """Ensure that `path` is a folder that only this user can access. Raises ConfigError if it is not."""
    with suppress(FileExistsError):
        make_folder(path)
    status = path.lstat()
    if not stat.S_ISDIR(status.st_mode):
        raise ConfigError(f"{path} must be a folder, not a link or a file")
    if status.st_uid != os.geteuid():
        raise ConfigError(
            f"folder {path} belongs to user {status.st_uid}, but this process runs as {os.geteuid()}; run as that "
            "user, or chown the folder"
        )
    if status.st_mode & 0o077:
        raise ConfigError(f"folder {path} has mode {stat.S_IMODE(status.st_mode):04o}; run: chmod 700 {path}")


def check_data_folder(path: Path) -> None:
    """Raise ConfigError unless a node could keep its stores in `path`. Changes nothing."""
    folder = path if os.path.lexists(path) else path.parent
    if not is_dir(folder):
        state = "is not a folder" if os.path.lexists(folder) else "is missing"
        raise ConfigError(f"node.data = {str(path)!r}: {folder} {state}; is its volume mounted?")
    if not os.access(folder, os.W_OK | os.X_OK):
        advice = f", which is read-only; {_READ_ONLY_ADVICE}" if os.statvfs(folder).f_flag & os.ST_RDONLY else ""
        raise ConfigError(f"node.data = {str(path)!r}: user {os.geteuid()} cannot write to {folder}{advice}")


def read_private(path: Path, bytes_max: int) -> bytes:
    """Read a file that only this user can access. Raises FileNotFoundError or ConfigError."""
    try:
        descriptor = os.open(path, _READ)
    except FileNotFoundError:
        raise
    except OSError as error:
        reason = "is a symbolic link" if path.is_symlink() else f"cannot be opened: {error.strerror}"
        raise ConfigError(f"{path} {reason}") from error
    try:
        _check(path, status := os.fstat(descriptor))
        data = os.read(descriptor, min(status.st_size, bytes_max) + 1)  # `read` allocates as much as it is asked for.
        if len(data) != status.st_size:  # A buffered file costs four more system calls, so it reads only the rest.
            with os.fdopen(descriptor, "rb", closefd=False) as file:
                data += file.read(bytes_max + 1 - len(data))
    finally:
        os.close(descriptor)
    if len(data) > bytes_max:
        raise ConfigError(f"{path} is longer than {bytes_max} bytes")
    return data


def _check(path: Path, status: os.stat_result) -> None:
    if not stat.S_ISREG(status.st_mode):
        raise ConfigError(f"{path} is not a regular file")
    if status.st_uid != os.geteuid():
        raise ConfigError(
            f"{path} belongs to user {status.st_uid}, but this process runs as {os.geteuid()}; run as that user, or "
            "chown the file"
        )
    if status.st_mode & 0o077:
        raise ConfigError(
            f"{path} has mode {stat.S_IMODE(status.st_mode):04o}: others can read or change it; run: chmod 600 {path}"
        )


def create_private(path: Path, data: bytes) -> None:
    """Create a file of mode 0600 atomically and durably. Raises InvalidInput if the path exists, or StoreError."""
    create_new(path, data, 0o600)


def create_new(path: Path, data: bytes, mode: int) -> None:
    """Create a file atomically and durably. Raises InvalidInput if the path exists, or StoreError."""
    taken = InvalidInput(f"{path} already exists and is not overwritten")
    if os.path.lexists(path):
        raise taken
    temporary = _write_temporary(path, data, mode)
    try:
        _link(temporary, path)
    except FileExistsError as error:
        raise taken from error
    except OSError as error:
        raise StoreError(f"{path} cannot be written: {error.strerror}") from error
    finally:
        temporary.unlink(missing_ok=True)
    sync_folder(path.parent)


def _link(temporary: Path, path: Path) -> None:
    """Give the file its name with a hard link, which unlike a rename never replaces another file.

    Falls back to a rename on file systems without hard links, such as USB sticks and some network shares.
    """
    try:
        os.link(temporary, path, follow_symlinks=False)
    except OSError as error:
        if error.errno not in (errno.EPERM, errno.EOPNOTSUPP, errno.ENOSYS):
            raise
        if os.path.lexists(path):
            raise FileExistsError from error
        temporary.replace(path)


def put_private(path: Path, data: bytes, *, is_synced: bool = True) -> None:
    """Create or replace a file of mode 0600 atomically. Call `sync_folder` afterwards to make that durable.

    If `is_synced` is false, the contents are not synced either, and the caller must see to that.
    """
    temporary = _write_temporary(path, data, is_synced=is_synced)
    try:
        temporary.replace(path)
    except OSError as error:
        temporary.unlink(missing_ok=True)
        raise StoreError(f"{path} cannot be written: {error.strerror}") from error


def sync_folder(path: Path) -> None:
    """Fsync a folder. Without this, a power failure can lose a synced file together with its directory entry."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    except OSError as error:
        if error.errno != errno.EINVAL:  # some network shares and media cannot sync folders
            raise StoreError(f"{path} cannot be synced to disk: {error.strerror}") from error
    finally:
        os.close(descriptor)


def _write_temporary(path: Path, data: bytes, mode: int = 0o600, *, is_synced: bool = True) -> Path:
    temporary = path.with_name(f".{path.name}.{os.urandom(8).hex()}")
    try:
        descriptor = os.open(temporary, _NEW, mode)
        with os.fdopen(descriptor, "wb") as file:
            file.write(data)
            file.flush()
            if is_synced:
                os.fsync(file.fileno())
    except OSError as error:
        with suppress(OSError):  # On a read-only disk this fails even if there is no such file.
            temporary.unlink()
        raise StoreError(f"{path} cannot be written: {write_failure(error)}") from error
    return temporary


def erase_private(path: Path) -> None:
    """Overwrite a file with zeros and remove it durably. A missing file is not an error.

    The contents are unrecoverable only if the file system writes in place. Copy-on-write file systems, data journals,
    snapshots, flash memory with wear levelling and backups may all keep a copy.
    """
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
    except FileNotFoundError:
        return
    except OSError as error:
        raise StoreError(f"{path} cannot be erased: {error.strerror}") from error
    try:
        with os.fdopen(descriptor, "wb", buffering=0) as file:
            file.write(bytes(os.fstat(file.fileno()).st_size))
            os.fsync(file.fileno())
        path.unlink()
    except OSError as error:
        raise StoreError(f"{path} cannot be erased: {error.strerror}") from error
    sync_folder(path.parent)


def read_bounded(path: Path, bytes_max: int) -> bytes:
    """Read a file. Raises FileNotFoundError, or InvalidInput if it is unreadable or longer than `bytes_max`."""
    try:
        with path.open("rb") as file:
            data = file.read(bytes_max + 1)
    except FileNotFoundError:
        raise
    except OSError as error:
        raise InvalidInput(f"{path} cannot be read: {error.strerror}") from error
    if len(data) > bytes_max:
        raise InvalidInput(f"{path} is longer than {bytes_max} bytes")
    return data


def write_new(path: Path, data: bytes, mode: int = 0o644) -> None:
    """Create a file atomically and durably. It never replaces one, so keys cannot be overwritten by accident.

    Raises InvalidInput if the path exists or cannot be written.
    """
    try:
        create_new(path, data, mode)
    except StoreError as error:
        raise InvalidInput(str(error)) from error


def replace_file(path: Path, data: bytes) -> None:
    """Create or replace a private file atomically and durably. Raises StoreError."""
    put_private(path, data)
    sync_folder(path.parent)


def read_text(path: Path, bytes_max: int = TEXT_BYTES_MAX, errors: str = "strict") -> str:
    """Read a user's text file, in any encoding that `text_of` accepts. Raises InvalidInput, mentioning the file."""
    try:
        return text_of(read_bounded(path, bytes_max), str(path), bytes_max, errors)
    except FileNotFoundError as error:
        raise InvalidInput(f"{path} does not exist") from error
