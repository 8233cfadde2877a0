"""The files, requests and table rows that `wallet guardian` and `wallet recovery` share."""

from pathlib import Path
from typing import TYPE_CHECKING, Any

from p2pledger.cli.common.connection import Connection
from p2pledger.client.time_display import moment
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from p2pledger.client.guardian_status import GuardianStatus
    from p2pledger.client.ledger import Receipt
    from p2pledger.primitives.codec import Record
    from p2pledger.wallet.identities import OpenAs


def guarded_places(connection: Connection) -> "list[tuple[bytes, bytes, GuardianStatus]]":
    """Return (organisation, patient id, status) wherever the wallet's owner has guardians or is recovering a wallet.

    If --at is given, look only at that organisation.
    """
    from p2pledger.wallet.recoveries import guardian_statuses

    held, places = connection.wallet(), connection.places()

    async def work(open_as: "OpenAs") -> "list[tuple[bytes, bytes, GuardianStatus]]":
        return [one async for one in guardian_statuses(open_as, held, await places(open_as, held))]

    return connection.ask_as_many(work)


def describe_guardianship(found: "GuardianStatus", now_ms: int) -> dict[str, Any]:
    """Describe a patient's guardians, pending recovery and freeze as table cells."""
    from p2pledger.primitives.ids import Height

    held = found.guardianship
    is_frozen, now = held.frozen_at(now_ms), held.at(now_ms, Height(0))
    recovery = found.recovery
    said = "none waits"
    if recovery is not None:
        how = "it cannot be vetoed" if recovery.is_beyond_veto else "the current key can veto"
        waits = f"it can be finalised from {moment(recovery.due_ms)} on; {how}"
        said = waits if recovery.progress == "pending" else recovery.progress
    return {
        "needed": f"{now.terms.threshold} of {len(now.terms.guardians)}",
        "delay": f"{now.terms.delay_ms / 3_600_000:g} h",
        "change": "none" if now.proposed is None else f"others from {moment(now.proposed.from_ms)} on",
        "recovery": said,
        "vetoes": now.vetoes,
        "frozen": f"until {moment(held.frozen_ms)}" if is_frozen else "no",
    }


def write_file(path: Path, text: str) -> None:
    """Write a new private file. Raise InvalidInput if it already exists."""
    from p2pledger.home.files import write_new

    write_new(path, text.encode(), 0o600)


def read_file(kind: Any, path: Path, connection: Connection) -> Any:
    """Read a file of the given kind, and check that it is for this chain. Raise InvalidInput or ConfigError."""
    from p2pledger.home.files import read_text
    from p2pledger.wallet.guardians import load

    text = read_text(path)
    try:
        return load(kind, text, connection.founding().chain)
    except InvalidInput as error:
        raise InvalidInput(f"{path}: {error}") from error


def submit_anonymously(connection: Connection, *operations: "Record") -> "list[Receipt]":
    """Submit each operation with a throwaway key. The guardians' signatures inside the operation authorise it."""
    import secrets

    from p2pledger.primitives.crypto import SigningKey

    async def work(open_as: "OpenAs") -> "list[Receipt]":
        receipts = []
        for operation in operations:
            async with open_as(SigningKey(secrets.token_bytes(32))) as ledger:
                receipts.append(await ledger.submit(operation))
        return receipts

    return connection.ask_as_many(work)


def place_row(connection: Connection, organisation: bytes, pid: bytes) -> dict[str, Any]:
    """Return the table columns that identify a patient at an organisation."""
    from p2pledger.records.audit import words

    return {"organisation": words.organisation(organisation, connection.members()), "pid": pid}
