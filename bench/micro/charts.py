"""Measure the CPU time of a chart lookup as a vault grows, in a folder and in a bucket of a local S3 server.

The patients who are looked up have one real batch each. The others have their rows in the index and an empty file in
the folder, which is all that a lookup or a listing could touch. The bucket does not get these files, so the number of
requests is what shows its cost. The S3 server's CPU time is not included.
"""

import argparse
import json
import os
import random
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, cast

from obstore.store import S3Store

from p2pledger.custodian.ingest.seal import IngestContext, prepare_bundle
from p2pledger.custodian.service.database import Tables
from p2pledger.primitives.crypto import BoxKey
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.batch_index import IndexSettings
from p2pledger.records.objects.bucket import BucketStore
from p2pledger.records.vault import Vault
from p2pledger.wallet.keyring import Custodian, Patient

_ADDED_AT_ONCE = 100_000
_BUNDLE = {"resourceType": "Bundle", "type": "collection", "entry": [{"resource": {"resourceType": "Patient"}}]}


class CountedBucket:
    """A bucket that counts the calls to it."""

    def __init__(self, bucket: S3Store) -> None:
        self._bucket, self.calls = bucket, Counter[str]()

    def __getattr__(self, name: str) -> Any:
        self.calls[name] += 1
        return getattr(self._bucket, name)


def store_patients(vaults: Sequence[Vault], custodian: Custodian, pids: Sequence[bytes]) -> None:
    """Store one batch for each patient in each vault."""
    context, box = IngestContext(custodian, received=datetime.now(UTC)), BoxKey(bytes([1]) * 32).public
    for pid in pids:
        made = prepare_bundle(json.dumps(_BUNDLE).encode(), context, Patient(pid, box))
        for vault in vaults:
            vault.put_batch(made.operation.batch_id, made.sealed_manifest, made.objects)


def add_others(vault: Vault, manifests: Path, count: int, chance: random.Random) -> None:
    """Add patients who are never looked up."""
    for start in range(0, count, _ADDED_AT_ONCE):
        pids = {chance.randbytes(16): chance.randbytes(16) for _ in range(min(_ADDED_AT_ONCE, count - start))}
        vault.index.add(pids)
        for batch_id in pids:
            os.mknod(f"{manifests}/{batch_id.hex()}")


def cpu_ms(work: Callable[[], object]) -> float:
    """Return the CPU time that this process needs for a call."""
    began_s = time.process_time()
    work()
    return 1000 * (time.process_time() - began_s)


def lookup_ms(vault: Vault, pids: Sequence[bytes]) -> float:
    """Return the mean CPU time of a lookup, including the decryption of the manifest."""

    def look_up() -> None:
        if any([one.pid for one in vault.chart(pid)] != [pid] for pid in pids):
            raise SystemExit("a chart is not complete")

    return cpu_ms(look_up) / len(pids)


def measure(root: Path, bucket: CountedBucket, sizes: Sequence[int], lookups: int) -> None:
    """Print a row for each size. Both stores use one database, so each begins with a listing."""
    chance, custodian = random.Random(1), Custodian.of_box_seed(Bytes16(bytes(16)), bytes([2]) * 32)
    index, pids = IndexSettings(Tables(root / "office.db", custodian)), [chance.randbytes(16) for _ in range(lookups)]
    in_folder = Vault(root / "vault", custodian.box, root / "charts", index=index)
    in_bucket = Vault(BucketStore(cast(S3Store, bucket), "v", "bucket"), custodian.box, root / "charts", index=index)
    store_patients((in_folder, in_bucket), custodian, pids)
    print(
        f"{'patients':>10}{'folder ms':>11}{'bucket ms':>11}{'requests':>10}{'listings':>10}{'folder listing ms':>19}"
    )
    held = lookups
    for size in sorted(sizes):
        add_others(in_folder, root / "vault" / "manifests", size - held, chance)
        held = max(held, size)
        listing_ms, folder_ms = cpu_ms(in_folder.index.compare), lookup_ms(in_folder, pids)
        in_bucket.index.compare()
        bucket.calls.clear()
        bucket_ms, requests = lookup_ms(in_bucket, pids), bucket.calls.total() / lookups
        print(
            f"{held:10,}{folder_ms:11.2f}{bucket_ms:11.2f}{requests:10.1f}{bucket.calls['list']:10}{listing_ms:19,.0f}"
        )


def main(arguments: Sequence[str]) -> None:
    from tests.support.s3 import BUCKET, serving

    parser = argparse.ArgumentParser(prog="python -m bench.micro charts", description=__doc__)
    parser.add_argument("--patients", type=int, nargs="+", default=[1_000, 100_000, 1_000_000])
    parser.add_argument("--lookups", type=int, default=200, help="the number of patients who are looked up")
    given = parser.parse_args(arguments)
    with tempfile.TemporaryDirectory(prefix="p2pledger-bench-") as folder, serving(Path(folder)) as server:
        bucket = S3Store(
            BUCKET,
            endpoint=server.endpoint,
            region="local",
            access_key_id=server.credentials["AWS_ACCESS_KEY_ID"],
            secret_access_key=server.credentials["AWS_SECRET_ACCESS_KEY"],
            client_options={"allow_http": True},
        )
        measure(Path(folder), CountedBucket(bucket), given.patients, given.lookups)
