"""Fill a service's copy of the state, and report its size, the CPU time and the memory.

The node's feed and the copy's file are the real ones, and each reply is encoded and decoded. There is no network, and
the node's rows are computed instead of read from LMDB. Every tenth patient has an objection.
"""

import argparse
import resource
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import closing
from itertools import islice
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import trio

from p2pledger.health import state_keys
from p2pledger.health.consent.contracts import Consent
from p2pledger.health.enrolment.status import NO_KEY, PatientStatus
from p2pledger.health.identity.directory import Identity, KeyOwner, Organisation
from p2pledger.health.wire.copy_api import FollowRows, RowChanges
from p2pledger.node.client_port.row_feed import RowFeed
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.ids import AccountKey, ChainId, Height, Millis
from p2pledger.records.judge.copy_file import CopiedState, CopyFile, CopyProgress
from p2pledger.records.judge.state_copy import copy_keys
from p2pledger.wallet.enrolment import objection

_MEMBER, _ACCOUNT, _NOW_MS = bytes(range(16)), AccountKey(bytes(range(32))), Millis(1_800_000_000_000)
_FIXED = {
    state_keys.key_owner(_ACCOUNT): encode(KeyOwner("organisation", _MEMBER)),
    state_keys.organisation(_MEMBER): encode(Organisation(_MEMBER, "City", "hospital", _ACCOUNT, bytes(32), True)),
}
_EVERY = {state_keys.IDENTITY: 1, state_keys.PATIENT_STATUS: 1}
_EVERY |= {state_keys.CONSENT: 10, state_keys.CONSENT_PID: 10, state_keys.CONSENT_COUNT: 10}


class _Patients:
    """The state of a member with this many enrolled patients, whose pids are evenly spread. It takes no memory."""

    def __init__(self, count: int) -> None:
        self._count, self._step = count, 2**128 // count

    def get(self, key: bytes) -> bytes | None:
        pid = key[1:17]
        match key[:1]:
            case state_keys.IDENTITY:
                return encode(Identity(pid, "patient", NO_KEY, sha256(pid), _MEMBER, sha256(key), False, Height(10**6)))
            case state_keys.PATIENT_STATUS:
                return encode(PatientStatus(_NOW_MS))
            case state_keys.CONSENT:
                return encode(Consent(objection(pid, sha256(pid), _NOW_MS), Height(10**6)))
            case state_keys.CONSENT_PID:
                return pid
            case state_keys.CONSENT_COUNT:
                return encode((1, 200))
        return _FIXED.get(key)

    def scan(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        if prefix in _EVERY:
            for number in range(int.from_bytes(start[:16], "big") // self._step, self._count, _EVERY[prefix]):
                key = prefix + (number * self._step).to_bytes(16, "big") * (1 + (prefix == state_keys.CONSENT))
                yield key, self.get(key) or b""


async def _fill(patients: int, path: Path) -> None:
    history, chain = SimpleNamespace(state=_Patients(patients), executed=1), ChainId(bytes(32))
    feed = RowFeed(cast(Any, history), trio.sleep_forever, bool, lambda _: _NOW_MS, lambda: _NOW_MS, chain)
    path.touch()
    began_s, node_s, rows = time.process_time(), 0.0, 0
    with closing(CopyFile(path, copy_keys(bytes(32), chain))) as file:
        while file.progress.fill_from is not None:
            asked_s = time.process_time()
            data = encode(await feed.answer(_ACCOUNT, FollowRows(0, file.progress.place, file.progress.fill_from)))
            node_s += time.process_time() - asked_s
            reply = decode(RowChanges, data, len(data))
            file.write(reply.page, CopyProgress(reply.until, reply.fill_from))
            rows += len(reply.page)
        service_s = time.process_time() - began_s - node_s
        for key, value in islice(history.state.scan(state_keys.IDENTITY), 100_000):  # This fills the cache.
            assert CopiedState(file).get(key) == value
    print(
        f"{patients:>9,} patients, {rows:,} rows: {path.stat().st_size / 2**20:.0f} MiB; CPU time {service_s:.0f} s in "
        f"the service, {node_s:.0f} s in the node; peak memory {resource.getrusage(0).ru_maxrss / 1024:.0f} MiB",
        flush=True,
    )


def main(arguments: Sequence[str]) -> None:
    """Fill a copy of each size in turn."""
    parser = argparse.ArgumentParser("python -m bench.micro state_copy", description=__doc__)
    parser.add_argument("--patients", type=int, nargs="+", default=[100_000, 1_000_000])
    for patients in parser.parse_args(arguments).patients:
        with tempfile.TemporaryDirectory(prefix="p2pledger-bench-") as folder:
            trio.run(_fill, patients, Path(folder) / "copy.db")
