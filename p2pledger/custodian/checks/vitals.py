"""`doctor`'s check of a home's vitals collector."""

from contextlib import suppress
from pathlib import Path

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.checks.checkup import Checkup
from p2pledger.home.home import Home
from p2pledger.home.layout import OPEN_PORT
from p2pledger.home.paths import exists, glob

_UNFILED_DAYS_MAX = 7
"""Well within the 30 days in which an erasure is decided."""


async def check_vitals(home: Home, _ledger: LedgerClient | None, now_ms: int) -> Checkup:
    """Fail if anybody can send samples, or if old samples are still outside the vault."""
    health, folder = Checkup(home.card.name), home.layout.vitals
    if exists(folder / OPEN_PORT):
        health.fail(
            "anybody who reaches its port for monitors can add samples to a patient's chart",
            "start 'p2pledger vitals serve' with only the monitors in --senders. If it no longer runs, delete "
            f"{folder / OPEN_PORT}",
        )
    before_s = now_ms / 1000 - _UNFILED_DAYS_MAX * 86_400
    if await trio.to_thread.run_sync(_has_unfiled, folder, before_s, abandon_on_cancel=True):
        health.fail(
            f"it has vital signs that were not filed for {_UNFILED_DAYS_MAX} days, which no backup or erasure reaches",
            "run 'p2pledger vitals file', and correct what it reports",
        )
    return health


def _has_unfiled(folder: Path, before_s: float) -> bool:
    for minute in glob(folder, "*.minute"):
        for file in (minute, minute.with_suffix(".proof")):  # Filing a part of a minute writes its file again.
            with suppress(FileNotFoundError):
                if file.stat().st_mtime < before_s:
                    return True
    return False
