"""Whether "verified" and "erased" are true, in the sequences with leases, PostgreSQL and a bucket."""

import re
import time
from collections import defaultdict
from datetime import datetime

from p2pledger.custodian.backup.vault import Backups
from p2pledger.home.home import Home
from p2pledger.records.manifest import open_manifest
from tests.generated.maintenance.consortium import CUSTODIAN
from tests.generated.maintenance.processes import Failure, run
from tests.generated.maintenance.world import OutOfReach
from tests.support.s3 import BUCKET

_MISMATCH = 5
_DELIVERY_S = 20
"""Details are sent every second, but a gateway that was killed keeps its lock for ten."""
_LEASE = b"p2gl".hex()


def check_details(world, patient):
    """What is proven complete is all that was shown, and she is told the period of a read that is no longer listed."""
    deadline_s = time.monotonic() + _DELIVERY_S
    while missing := _check_listed(world, patient):
        if time.monotonic() > deadline_s:
            raise OutOfReach(f"{patient.name}'s details have never had the versions {missing}, which were shown")
        time.sleep(1.5)


def _check_listed(world, patient):
    """Judge her details once, and return the shown versions that have not arrived yet."""
    vault = f"{world.consortium.custodian.address('vault')}={world.consortium.custodian.card['node']}"
    done = run("audit", "details", "--vault", vault, *world.person(patient.name, CUSTODIAN))
    if done.status not in (0, _MISMATCH):
        raise OutOfReach(f"{patient.name} gets no details: {done}")
    listed, proven = set(), defaultdict(set)
    for row in done.json:
        listed.update(versions := {one.rpartition("/")[2] for one in row["records"]})
        for lease in (one for one in row["accesses"] if one.startswith(_LEASE)):
            patient.leases.setdefault(lease, set()).update(versions)
            if row["proven"]:
                proven[lease].update(versions)
    for lease, versions in proven.items():
        if versions != patient.leases[lease]:
            raise Failure(f"lease {lease} is proven with {versions}, but {patient.leases[lease]} were shown under it")
    patient.listed |= listed
    periods = [*_periods(done.stderr)]
    for version, shown_s in world.gateway.shown[patient.name].items():
        if version in patient.listed - listed and not any(since <= shown_s <= until + 1 for since, until in periods):
            raise Failure(f"{patient.name}'s details have lost version {version}, and she is only told: {done.stderr}")
    return world.gateway.shown[patient.name].keys() - patient.listed


def _periods(text):
    for line in text.splitlines():
        times = [datetime.fromisoformat(one + "Z").timestamp() for one in re.findall(r"\d{4}-\d\d-\d\d.[\d:]{8}", line)]
        if times:
            yield [0, *times][-2:]


def object_of(world, record):
    """Return the name of a record's encrypted object, which the custodian's key opens wherever it is."""
    batch, _, index = record.ref.partition("/")
    sealed = world.stores.s3.client.get_object(Bucket=BUCKET, Key=f"city/manifests/{batch}")["Body"].read()
    manifest = open_manifest(sealed, bytes.fromhex(batch), Home.load(world.consortium.custodian.home, {}).office().box)
    (name,) = [one.object.hex() for one in manifest.entries if one.index == int(index)]
    if name not in world.stores.s3.versions():
        raise Failure(f"the bucket lacks {record.ref} before its erasure")
    return name


def check_certified(world):
    """What a member has certified as erased is in no version of its bucket, no backup with a key, and no replica."""
    custodian, holder = world.consortium.custodian, world.consortium.holder
    backups = Backups(custodian.home / "vault-backups")
    in_backups = [name.hex() for one in backups.sets() for name in backups.readable_names(one)]
    for member, place, names in (
        (custodian, "the bucket", world.stores.s3.versions()),
        (custodian, "a backup", in_backups),
        (holder, "the replica", [one.name for one in (holder.home / "vault-copies").rglob("*")]),
    ):
        if left := [name for name in names if (member.name, name) in world.certified]:
            raise Failure(f"{member.name} has certified an erasure, but {place} has {left}")
