"""Compare a sample of a copy with proven state. The feed has no proofs, because none can show a list to be complete."""

from contextlib import closing
from pathlib import Path
from random import SystemRandom

import trio

from p2pledger.client.fresh import fresh_state
from p2pledger.client.ledger import LedgerClient
from p2pledger.health import state_keys
from p2pledger.health.deciding_rows import SETTINGS, subject_of
from p2pledger.records.judge.chain_judge import CURRENT_S
from p2pledger.records.judge.copy_file import CopyFile, SubjectRows
from p2pledger.service.database.keys import StoreKeys

SUBJECTS = 24
_ROWS_PER_SUBJECT = 8
_OF_EVERY_IDENTITY = (state_keys.PATIENT_STATUS, state_keys.CONSENT_COUNT, state_keys.CONDITIONS, state_keys.DECEASED)
"""Rows that are compared even if the copy lacks them. The count changes with every new consent or restriction."""


async def differing_rows(path: Path, keys: StoreKeys, ledger: LedgerClient) -> tuple[list[bytes], int]:
    """Return the keys at which a running service's copy is wrong, and how many were compared.

    `ledger` acts as a member. Raises StoreError, or the errors of `fresh_state`.
    """
    with closing(CopyFile(path, keys, "ro")) as file:
        wanted = dict.fromkeys([*SETTINGS, *(key for rows in file.sample(SUBJECTS) for key in _to_compare(rows))])
        copied = {key: file.about(subject_of(key)).get(key) for key in wanted}
    doubtful = [key for key, value in copied.items() if (await ledger.state(key))[1] != value]
    for pause_s in (0, CURRENT_S, CURRENT_S):  # The checkpoint, or the copy, may only have lagged.
        await trio.sleep(pause_s if doubtful else 0)
        doubtful = [key for key in doubtful if await _differs_now(path, keys, ledger, key)]
    return doubtful, len(copied)


def _to_compare(rows: SubjectRows) -> list[bytes]:
    identities = [key[1:] for key in rows if key[:1] == state_keys.IDENTITY]
    some = SystemRandom().sample([*rows], min(len(rows), _ROWS_PER_SUBJECT))
    return [*some, *(kind + did for did in identities for kind in _OF_EVERY_IDENTITY)]


async def _differs_now(path: Path, keys: StoreKeys, ledger: LedgerClient, key: bytes) -> bool:
    _, proven = await fresh_state(ledger, key)
    with closing(CopyFile(path, keys, "ro")) as file:
        return file.about(subject_of(key)).get(key) != proven
