"""List and delete the old versions in an S3 bucket, with `botocore`, because `obstore` cannot.

Only the versions of the named keys are touched: the others may be what saves an object that was deleted by mistake. An
object lock is never bypassed. All calls block, and raise StoreError.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, NamedTuple
from xml.etree import ElementTree

from p2pledger.extras import how_to_install
from p2pledger.primitives.errors import ConfigError, StoreError, Unavailable

_SILENCE_S, _DROPPED_MAX = 20, 10
_FOLLOWING = "TargetsThatFollowDeletions"
_NEEDS = (
    "The credentials need s3:ListBucketVersions, s3:GetObjectVersion, s3:DeleteObjectVersion and "
    "s3:GetReplicationConfiguration. A version under a legal hold or a retention period stays until that ends"
)


class BucketAddress(NamedTuple):
    """A bucket at an S3 service. The endpoint is empty for Amazon's."""

    name: str
    endpoint: str
    region: str


class VersionsRemain(StoreError, Unavailable):
    """A bucket may still have old versions of an object."""


class _Version(NamedTuple):
    id: str
    is_latest: bool
    is_marker: bool


class BucketVersions:
    """The versions in one bucket, and in the buckets at the same service to which it is replicated."""

    def __init__(self, address: BucketAddress) -> None:
        """Raises ConfigError."""
        try:
            from botocore.config import Config
            from botocore.exceptions import BotoCoreError, ClientError
            from botocore.parsers import ResponseParserError
            from botocore.session import Session
        except ImportError as error:
            raise ConfigError(f"a bucket with versioning needs the package botocore: {how_to_install('s3')}") from error
        self._name, self._refusal = address.name, ClientError
        self._errors = BotoCoreError, ClientError, ResponseParserError
        config = Config(
            connect_timeout=_SILENCE_S,
            read_timeout=_SILENCE_S,
            retries={"mode": "standard"},
            s3={"addressing_style": "path" if address.endpoint else "auto"},
            request_checksum_calculation="when_required",  # Many compatible services lack the newer checksums.
        )
        with self._explaining(address.name):
            endpoint = address.endpoint or None
            self._s3: Any = Session().create_client("s3", address.region, endpoint_url=endpoint, config=config)
        self._s3.meta.events.register("before-parse.s3.GetBucketReplication", _note_following)

    def are_kept(self, unused_key: str) -> bool:
        """Find out by deleting an object whether versioning is or has been on. Asking would need a further right."""
        with self._explaining(self._name):
            written = self._s3.put_object(Bucket=self._name, Key=unused_key, Body=b"probe")
            deleted = self._s3.delete_object(Bucket=self._name, Key=unused_key)
            has_version = written.get("VersionId") not in (None, "", "null")
            if not (has_version or deleted.get("DeleteMarker") or self._admits_versioning()):
                return False
            listed = self._list(self._name, unused_key)
            if has_version and all(one.id != written["VersionId"] for one in listed):
                raise VersionsRemain(f"the bucket {self._name} has versioning, but does not list its old versions")
            with suppress(self._refusal):  # A default retention period covers the probe, but perhaps no old record.
                self._delete(self._name, unused_key, listed)
        return True

    def contents(self, key: str) -> Iterator[bytes]:
        """Yield the contents of a key's old versions."""
        with self._explaining(self._name):
            for one in self._old(self._name, key):
                if not one.is_marker:
                    yield self._s3.get_object(Bucket=self._name, Key=key, VersionId=one.id)["Body"].read()

    def erase(self, keys: Sequence[str]) -> None:
        """Delete the old versions of these keys, and check that they are gone."""
        replicas = self._replicas()
        for key in keys:
            for bucket in (*replicas, self._name):
                with self._explaining(bucket):
                    if old := self._old(bucket, key):
                        self._delete(bucket, key, old)
                        if {one.id for one in old} & {one.id for one in self._list(bucket, key)}:
                            raise VersionsRemain(f"the bucket {bucket} still lists old versions of {key}. {_NEEDS}")

    def drop_some(self, key: str) -> None:
        """Delete a few old versions of a key that holds nothing personal, and may have very many."""
        with self._explaining(self._name):
            page = self._s3.list_object_versions(Bucket=self._name, Prefix=key, MaxKeys=_DROPPED_MAX)
            self._delete(self._name, key, [one for one in _versions_in(page, key) if not one.is_latest])

    def _old(self, bucket: str, key: str) -> list[_Version]:
        """Return the versions that are not current in our bucket. A replica's have the same ids as ours."""
        listed = self._list(bucket, key)  # This comes first, so that a version written meanwhile is not among them.
        current = self._current(key) if listed else None
        if bucket == self._name and current is not None and all(one.id != current for one in listed):
            raise VersionsRemain(f"the bucket {bucket} does not list the current version of {key}; try again")
        return [one for one in listed if one.id != current]

    def _current(self, key: str) -> str | None:
        """Return the version that a read gets. SeaweedFS also lists one from before versioning as the latest."""
        try:
            return self._s3.head_object(Bucket=self._name, Key=key).get("VersionId") or "null"
        except self._refusal as error:
            if error.response["ResponseMetadata"]["HTTPStatusCode"] != 404:
                raise
            return None

    def _list(self, bucket: str, key: str) -> list[_Version]:
        pages = self._s3.get_paginator("list_object_versions").paginate(Bucket=bucket, Prefix=key)
        return [one for page in pages for one in _versions_in(page, key)]

    def _delete(self, bucket: str, key: str, versions: Sequence[_Version]) -> None:
        for one in sorted(versions, key=lambda one: one.is_marker):  # Without its marker, an object would be back.
            self._s3.delete_object(Bucket=bucket, Key=key, VersionId=one.id)

    def _admits_versioning(self) -> bool:
        with suppress(self._refusal):
            return self._s3.get_bucket_versioning(Bucket=self._name).get("Status") in ("Enabled", "Suspended")
        return False

    def _replicas(self) -> list[str]:
        """Return the buckets that the replication rules name. S3 does not replicate the deletion of a version."""
        with self._explaining(self._name):
            try:
                found = self._s3.get_bucket_replication(Bucket=self._name)
            except self._refusal as error:
                if error.response["ResponseMetadata"]["HTTPStatusCode"] not in (404, 405, 501):
                    raise
                return []
        targets = [rule["Destination"]["Bucket"] for rule in found.get("ReplicationConfiguration", {}).get("Rules", ())]
        if beyond := [one for one in targets if ":s3:::" not in one and one not in found[_FOLLOWING]]:
            raise VersionsRemain(
                f"the bucket {self._name} is replicated to {beyond[0]}, which would keep the old versions. Have that "
                "rule replicate the deletion of versions (DeleteReplication)"
            )
        return sorted({one.partition(":s3:::")[2] for one in targets} - {"", self._name})

    @contextmanager
    def _explaining(self, bucket: str) -> Iterator[None]:
        try:
            yield
        except self._errors as error:
            reason = str(error)[:300].rstrip(".")
            raise VersionsRemain(f"old versions may remain in the bucket {bucket}: {reason}. {_NEEDS}") from error


def _note_following(response_dict: dict[str, Any], customized_response_dict: dict[str, Any], **_: object) -> None:
    """Add the targets to which MinIO replicates the deletion of a version. botocore drops that part of a rule."""
    following = customized_response_dict[_FOLLOWING] = set[str | None]()
    with suppress(ElementTree.ParseError):  # botocore reports that.
        for rule in ElementTree.fromstring(response_dict["body"]).iterfind("{*}Rule"):  # noqa: S314 - as botocore does
            if rule.findtext("{*}Status") == rule.findtext("{*}DeleteReplication/{*}Status") == "Enabled":
                following.add(rule.findtext("{*}Destination/{*}Bucket"))


def _versions_in(page: dict[str, Any], key: str) -> Iterator[_Version]:
    for kind in ("Versions", "DeleteMarkers"):
        for one in page.get(kind, ()):
            if one["Key"] == key:
                yield _Version(one.get("VersionId") or "null", one.get("IsLatest", True), kind == "DeleteMarkers")
