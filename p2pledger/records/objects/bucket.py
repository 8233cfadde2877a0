"""Store a vault's objects in a bucket of any S3-compatible service, using `obstore` (the `s3` extra).

The service sees only ciphertext under random-looking names. Credentials come from the usual places: the AWS_*
environment variables or an instance role. In a bucket with versioning, a deleted object remains until `erase_versions`.

If the service has no conditional writes (rclone's server, for example), two processes of one organisation can write the
same manifest at once. Both versions then describe the same batch. One process can also overwrite the other's entry in
the arrival log. That is why `Vault.put_batch` also enters its batch into the index itself.
"""

import re
import secrets
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from datetime import timedelta
from functools import cached_property
from importlib.util import find_spec
from ipaddress import ip_address
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from p2pledger.extras import how_to_install
from p2pledger.primitives.errors import ConfigError, StoreError
from p2pledger.records.objects.arrivals import NumberedLog
from p2pledger.records.objects.bucket_versions import BucketAddress, BucketVersions
from p2pledger.records.objects.objects import (
    BATCH_NAME_BYTES,
    CONTENT_NAME_BYTES,
    OBJECT_BYTES_MAX,
    already_stored,
    checked,
    is_content,
    missing,
    put_each,
)

if TYPE_CHECKING:
    from obstore.store import S3Store

_PART_BYTES = 5 * 1024 * 1024
"""Large objects are uploaded sequentially in parts of this size, the smallest that S3 accepts."""
_SLOWEST_BYTES_PER_S = 32 * 1024
"""The slowest connection that we allow for: a quarter of a megabit per second."""
_READ_TIMEOUT_S = 30 + _PART_BYTES // _SLOWEST_BYTES_PER_S
"""The read timeout. It leaves time to upload one part over the slowest connection."""
_TIMEOUT_S = 30 + OBJECT_BYTES_MAX // _SLOWEST_BYTES_PER_S
"""The overall timeout. It leaves time to download the largest object over the slowest connection."""
_RETRIES = 3
SILENCE_S = 8
"""How long the service may be silent about a read or a probe, which upload nothing."""
_FROZEN_S = 40.0
"""For how long calls fail at once after a probe has found the service silent. The next probe renews or ends this."""
_PROBE = "probe"
_URL = re.compile(r"s3://([a-z0-9][a-z0-9.-]{1,61}[a-z0-9])(?:/([A-Za-z0-9/_.-]*))?")

_frozen_until_s: dict[tuple[str, str], float] = {}
"""By endpoint and bucket, because a process opens the same bucket several times."""


class BucketStore:
    """An `ObjectStore` under a prefix of one bucket. A write is durable once the service has acknowledged it."""

    def __init__(self, bucket: "S3Store", prefix: str, title: str, address: BucketAddress | None = None) -> None:
        """Without `address`, the bucket is not an S3 service's, and has no versions."""
        self._bucket, self._address = bucket, address
        self._service = ("", title) if address is None else (address.endpoint, address.name)
        self._prefix = f"{prefix.strip('/')}/" if prefix.strip("/") else ""
        self._title, self._gives_versions = title, False
        self.arrivals = NumberedLog(self._read_arrival, self._create_arrival)

    @staticmethod
    def at(url: str, endpoint: str, region: str) -> "BucketStore":
        """Open the store at s3://BUCKET/PREFIX. Raises ConfigError for a bad address, or if obstore is missing."""
        match = _URL.fullmatch(url)
        if match is None:
            raise ConfigError(f"{url!r} is not a bucket address of the form s3://BUCKET/PREFIX")
        address = BucketAddress(match[1], endpoint, region)
        try:
            return BucketStore(_connect(address, _READ_TIMEOUT_S), match[2] or "", url, address)
        except ImportError as error:
            raise ConfigError(f"{url}: a bucket needs the package obstore: {how_to_install('s3')}") from error

    @cached_property
    def _impatient(self) -> "S3Store":
        return self._bucket if self._address is None else _connect(self._address, SILENCE_S)

    @cached_property
    def _versions(self) -> BucketVersions:
        assert self._address is not None
        return BucketVersions(self._address)

    def __repr__(self) -> str:
        return self._title

    def put(self, name: bytes, data: bytes) -> None:
        if is_content(name):
            self._write(name, checked(name, data), "overwrite")
            return
        if self.has(name):  # A service without conditional writes would overwrite it.
            raise already_stored(name)
        self._write(name, data, "create")

    def put_all(self, contents: Mapping[bytes, bytes], done: Callable[[int], None]) -> None:
        put_each(self, contents, done)

    def replace(self, name: bytes, data: bytes) -> None:
        self._write(name, checked(name, data), "overwrite")

    def get(self, name: bytes) -> bytes:
        path = self._path(name)
        with self._as_store_error():
            try:
                found = bytes(self._impatient.get(path).bytes())
            except FileNotFoundError as error:
                raise missing(name) from error
        return checked(name, found)

    def has(self, name: bytes) -> bool:
        path = self._path(name)
        with self._as_store_error():
            try:
                self._impatient.head(path)
            except FileNotFoundError:
                return False
        return True

    def delete(self, name: bytes) -> None:
        path = self._path(name)
        with self._as_store_error():
            try:
                self._bucket.delete(path)
            except FileNotFoundError:
                return

    def names(self) -> Iterator[bytes]:
        yield from self._names_under("objects", CONTENT_NAME_BYTES)
        yield from self.batches()

    def batches(self) -> Iterator[bytes]:
        return self._names_under("manifests", BATCH_NAME_BYTES)

    def read_note(self, name: str) -> bytes | None:
        """Return a note that the machines which share the bucket have left for each other, or None."""
        return self._read(f"{self._prefix}notes/{name}")

    def write_note(self, name: str, data: bytes) -> None:
        """Create or replace a note."""
        with self._as_store_error():
            self._put_note(self._bucket if len(data) > _SLOWEST_BYTES_PER_S else self._impatient, name, data)

    def create_note(self, name: str, data: bytes) -> None:
        """Create a note, unless it exists."""
        self._create(f"{self._prefix}notes/{name}", data)

    def note_names(self, folder: str) -> list[str]:
        """Return the names of the notes in a folder, without the folder's."""
        with self._as_store_error():
            pages = self._impatient.list(f"{self._prefix}notes/{folder}")
            return [str(item["path"]).rsplit("/", 1)[-1] for page in pages for item in page]

    def delete_note(self, name: str) -> None:
        """Delete a note, if it exists."""
        with self._as_store_error(), suppress(FileNotFoundError):
            self._impatient.delete(path := f"{self._prefix}notes/{name}")
            self._drop_note_versions(path)

    def _put_note(self, client: "S3Store", name: str, data: bytes) -> None:
        path = f"{self._prefix}notes/{name}"
        self._gives_versions = bool(client.put(path, data).get("version"))
        self._drop_note_versions(path)

    def _drop_note_versions(self, path: str) -> None:
        """Keep the versions of a note, which may be written every few seconds, from piling up."""
        if self._gives_versions and self._address is not None:
            with suppress(StoreError, ConfigError):
                self._versions.drop_some(path)

    def probe(self) -> None:
        """Raise StoreError unless the bucket accepts a write. If it is silent about a read too, calls fail at once."""
        try:
            with self._translating():
                self._put_note(self._impatient, _PROBE, b"probe")
        except StoreError:
            began_s = time.monotonic()
            with suppress(StoreError), self._translating():  # A bucket that is only full must go on serving reads.
                self._impatient.head(f"{self._prefix}notes/{_PROBE}")
            now_s = time.monotonic()
            _frozen_until_s[self._service] = now_s + _FROZEN_S if now_s - began_s >= SILENCE_S else 0.0
            raise
        _frozen_until_s.pop(self._service, None)

    # Old versions

    def keeps_versions(self) -> bool:
        """Return whether deleted objects may remain. Raises StoreError or ConfigError if they cannot be listed."""
        if self._address is None:
            return False
        self.write_note(_PROBE, b"probe")
        if not self._gives_versions and find_spec("botocore") is None:  # The extra of earlier releases lacks it.
            return False
        return self._versions.are_kept(f"{self._prefix}notes/versioning-{secrets.token_hex(8)}")

    def old_versions(self, name: bytes) -> Iterator[bytes]:
        """Yield the earlier contents of an object, in a bucket that `keeps_versions`."""
        return self._versions.contents(self._path(name))

    def try_erasing_versions(self, name: bytes) -> None:
        """Delete a deleted object's versions if that is possible. An erasure insists on it later."""
        with suppress(StoreError, ConfigError):
            if self._has_versioning:
                self.erase_versions([name])

    @cached_property
    def _has_versioning(self) -> bool:
        return self.keeps_versions()

    def erase_versions(self, names: Iterable[bytes]) -> None:
        """Delete all but the current version of these objects, in this order, in a bucket that `keeps_versions`."""
        self._versions.erase([self._path(name) for name in names])

    def _read_arrival(self, number: int) -> bytes | None:
        return self._read(self._arrival_path(number))

    def _read(self, path: str) -> bytes | None:
        with self._as_store_error():
            try:
                return bytes(self._impatient.get(path).bytes())
            except FileNotFoundError:
                return None

    def _create_arrival(self, number: int, entry: bytes) -> bool:
        return self._create(self._arrival_path(number), entry)

    def _create(self, path: str, data: bytes) -> bool:
        from obstore.exceptions import AlreadyExistsError

        with self._as_store_error():
            try:
                self._bucket.put(path, data, mode="create")
            except AlreadyExistsError:
                return False
        return True

    def _arrival_path(self, number: int) -> str:
        return f"{self._prefix}arrivals/1/{number}"

    def _names_under(self, kind: str, size: int) -> Iterator[bytes]:
        found = []
        with self._as_store_error():
            for page in self._bucket.list(f"{self._prefix}{kind}"):
                found += [str(item["path"]).rsplit("/", 1)[-1] for item in page]
        for text in sorted(found):
            if re.fullmatch(rf"[0-9a-f]{{{2 * size}}}", text):
                yield bytes.fromhex(text)

    def _write(self, name: bytes, data: bytes, mode: Any) -> None:
        from obstore.exceptions import AlreadyExistsError

        path = self._path(name)
        with nullcontext() if is_content(name) else self.arrivals.noting(name), self._as_store_error():
            try:
                self._bucket.put(path, data, mode=mode, chunk_size=_PART_BYTES, max_concurrency=1)
            except AlreadyExistsError as error:
                raise already_stored(name) from error

    def _path(self, name: bytes) -> str:
        digits = name.hex()
        folder = f"objects/{digits[:2]}" if is_content(name) else "manifests"
        return f"{self._prefix}{folder}/{digits}"

    def _as_store_error(self) -> AbstractContextManager[None]:
        if time.monotonic() < _frozen_until_s.get(self._service, 0.0):
            raise StoreError(f"{self._title}: the bucket does not answer")
        return self._translating()

    @contextmanager
    def _translating(self) -> Iterator[None]:
        from obstore.exceptions import BaseError

        try:
            yield
        except (BaseError, OSError) as error:
            message = str(error).splitlines()[0] if str(error) else type(error).__name__
            code = re.search(r"<Code>(\w{1,64})</Code>", str(error))  # The service's own reason, such as NoSuchBucket.
            reason = f"{code[1]}: {message.partition('<?xml')[0].rstrip(': ')}" if code else message
            if "TimedOut" in str(error):
                reason = f"the bucket does not answer: {reason}"
            raise StoreError(f"{self._title}: {reason[:300]}") from error


def _connect(address: BucketAddress, silence_s: int) -> "S3Store":
    from obstore.store import S3Store

    options: dict[str, Any] = {
        "region": address.region,
        "client_options": {
            "timeout": f"{_TIMEOUT_S}s",
            "read_timeout": f"{silence_s}s",
            "allow_http": _may_be_plain(address.endpoint),
        },
        "retry_config": {"max_retries": _RETRIES, "retry_timeout": timedelta(seconds=silence_s - 1)},
    }
    if address.endpoint:
        options |= {"endpoint": address.endpoint, "virtual_hosted_style_request": False}
    return S3Store(address.name, **options)


def _may_be_plain(endpoint: str) -> bool:
    """Return whether the endpoint is plain HTTP on this machine. Raises ConfigError for plain HTTP elsewhere.

    Without TLS, anybody on the network path could see and change the stored objects.
    """
    if not endpoint.startswith("http://"):
        return False
    host = urlsplit(endpoint).hostname or ""
    try:
        is_here = ip_address(host).is_loopback
    except ValueError:
        is_here = host == "localhost"
    if not is_here:
        raise ConfigError(f"{endpoint!r} is not https; plain http is allowed only for a store on this machine")
    return True
