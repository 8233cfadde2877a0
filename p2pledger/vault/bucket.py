"""Store a vault's objects in a bucket of any S3-compatible service, using `obstore` (the `s3` extra).

The service sees only ciphertext under random-looking names. Credentials come from the usual places: the AWS_*
environment variables or an instance role. The bucket must not have versioning enabled, or erased objects would remain
in it.

If the service has no conditional writes (rclone's server, for example), two processes of one organisation can write the
same manifest at once. Both versions then describe the same batch. One process can also overwrite the other's entry in
the arrival log. That is why `Vault.put_batch` also enters its batch into the index itself.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, nullcontext
from ipaddress import ip_address
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from p2pledger.extras import how_to_install
from p2pledger.primitives.errors import ConfigError, StoreError
from p2pledger.vault.arrivals import NumberedLog
from p2pledger.vault.objects import (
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
_URL = re.compile(r"s3://([a-z0-9][a-z0-9.-]{1,61}[a-z0-9])(?:/([A-Za-z0-9/_.-]*))?")


class BucketStore:
    """An `ObjectStore` under a prefix of one bucket. A write is durable once the service has acknowledged it."""

    def __init__(self, bucket: "S3Store", prefix: str, title: str) -> None:
        self._bucket = bucket
        self._prefix = f"{prefix.strip('/')}/" if prefix.strip("/") else ""
        self._title = title
        self.arrivals = NumberedLog(self._read_arrival, self._create_arrival)

    @staticmethod
    def at(url: str, endpoint: str, region: str) -> "BucketStore":
        """Open the store at s3://BUCKET/PREFIX. Raises ConfigError for a bad address, or if obstore is missing."""
        match = _URL.fullmatch(url)
        if match is None:
            raise ConfigError(f"{url!r} is not a bucket address of the form s3://BUCKET/PREFIX")
        try:
            from obstore.store import S3Store
        except ImportError as error:
            raise ConfigError(f"{url}: a bucket needs the package obstore: {how_to_install('s3')}") from error
        options: dict[str, Any] = {
            "region": region,
            "client_options": {
                "timeout": f"{_TIMEOUT_S}s",
                "read_timeout": f"{_READ_TIMEOUT_S}s",
                "allow_http": _may_be_plain(endpoint),
            },
            "retry_config": {"max_retries": _RETRIES},
        }
        if endpoint:
            options |= {"endpoint": endpoint, "virtual_hosted_style_request": False}
        return BucketStore(S3Store(match[1], **options), match[2] or "", url)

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
                found = bytes(self._bucket.get(path).bytes())
            except FileNotFoundError as error:
                raise missing(name) from error
        return checked(name, found)

    def has(self, name: bytes) -> bool:
        path = self._path(name)
        with self._as_store_error():
            try:
                self._bucket.head(path)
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
            self._bucket.put(f"{self._prefix}notes/{name}", data)

    def _read_arrival(self, number: int) -> bytes | None:
        return self._read(self._arrival_path(number))

    def _read(self, path: str) -> bytes | None:
        with self._as_store_error():
            try:
                return bytes(self._bucket.get(path).bytes())
            except FileNotFoundError:
                return None

    def _create_arrival(self, number: int, entry: bytes) -> bool:
        from obstore.exceptions import AlreadyExistsError

        with self._as_store_error():
            try:
                self._bucket.put(self._arrival_path(number), entry, mode="create")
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

    @contextmanager
    def _as_store_error(self) -> Iterator[None]:
        from obstore.exceptions import BaseError

        try:
            yield
        except (BaseError, OSError) as error:
            message = str(error).splitlines()[0] if str(error) else type(error).__name__
            code = re.search(r"<Code>(\w{1,64})</Code>", str(error))  # The service's own reason, such as NoSuchBucket.
            reason = f"{code[1]}: {message.partition('<?xml')[0].rstrip(': ')}" if code else message
            raise StoreError(f"{self._title}: {reason[:300]}") from error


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
