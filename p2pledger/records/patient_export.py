"""Export everything that a custodian keeps about a patient, decrypted and with proofs. This needs no permission.

Records are encrypted to the patient's own box key at ingest, so no validators or capsules are involved. The custodian
only has to provide the encrypted bytes: its vault, or a copy of the patient's part of it (`hand_over`). The export is a
directory:

    records/<type>.ndjson    the resources, one per line      proofs.json       their proofs, back to the genesis
    access-log.json          every line, with its proof       verify.py         checks all of it without our software
    SHA256SUMS

NDJSON cannot hold line breaks inside a resource. The proofs record their positions, because the commitment covers the
exact bytes. Erased records are listed without their content.
"""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from importlib.resources import files
from pathlib import Path
from typing import Any

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.partial_log import available_parts
from p2pledger.consensus.epoch_change import EpochChangeProof
from p2pledger.health import state_keys
from p2pledger.health.records.batches import RecordedBatch
from p2pledger.health.wire.api import StateReply
from p2pledger.home.files import create_private, make_private_folder
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import BoxKey, sha256
from p2pledger.primitives.errors import Code, InvalidInput, ProofError, Rejected, Unavailable
from p2pledger.records.manifest import Manifest, open_manifest
from p2pledger.records.media import ending_of
from p2pledger.records.objects.objects import ObjectStore
from p2pledger.records.vault import Progress, Vault, silent

FORMAT = "p2pledger/patient-export/1"
LATER_FORMAT = "p2pledger/patient-export/2"
"""The export format that adds epoch change proofs. It is used if the validators have changed since the genesis."""
_BREAKS = re.compile(rb"[\r\n]+")


@dataclass(frozen=True, slots=True)
class OwnBatch:
    """One of the patient's record batches, decrypted."""

    manifest: Manifest
    data: Mapping[int, bytes] = field(repr=False)
    """Each record's exact bytes, by index."""
    absent: Mapping[int, str] = field(default_factory=dict)
    """The reason why each missing record is missing, by index."""


def own_batches(store: ObjectStore, pid: bytes, boxes: Sequence[BoxKey], progress: Progress = silent) -> list[OwnBatch]:
    """Decrypt all of a patient's batches in a store, using any of these keys. Blocks, so call it in a thread.

    Raises Rejected(E_COMMIT_MISMATCH), naming the record, if one was altered.
    """
    names = list(store.batches())
    found = []
    for done, name in enumerate(names, start=1):
        for box in boxes:
            manifest = _own_manifest(store, name, box)
            if manifest is not None and manifest.pid == pid:
                found.append(_opened(Vault(store, box), manifest))
                break
        progress(done, len(names))
    return found


def _own_manifest(store: ObjectStore, name: bytes, box: BoxKey) -> Manifest | None:
    try:
        return open_manifest(store.get(name), name, box)
    except InvalidInput:
        return None  # another patient's


def _opened(vault: Vault, manifest: Manifest) -> OwnBatch:
    data: dict[int, bytes] = {}
    absent: dict[int, str] = {gone.index: Code.E_ERASED.name for gone in manifest.erased}
    for entry in manifest.entries:
        try:
            data[entry.index] = vault.open_entry(manifest, entry)
        except Rejected as error:
            if error.code not in (Code.E_NOT_FOUND, Code.E_ERASED):
                raise
            absent[entry.index] = error.code.name
    return OwnBatch(manifest, data, absent)


def hand_over(vault: Vault, pid: bytes, target: ObjectStore) -> int:
    """Copy a patient's encrypted records and manifests to another store, and return the number of records.

    Capsules are not copied, because only other readers need them. Blocks, so call it in a thread.
    """
    records = 0
    for manifest in vault.chart(pid):
        if any(entry.original for entry in manifest.entries):  # She gets the whole stays, not their reduced copies.
            continue
        for entry in manifest.entries:
            if vault.store.has(entry.object):
                target.put(entry.object, vault.store.get(entry.object))
                records += 1
        target.put(manifest.batch_id, vault.sealed_manifest(manifest.batch_id))
    return records


async def write_export(ledger: LedgerClient, folder: Path, pid: bytes, batches: Sequence[OwnBatch]) -> int:
    """Write a patient's export to a new directory, and return the number of records. `ledger` acts as the patient.

    Raises Unavailable if a batch is newer than the last checkpoint, ProofError if a batch does not match the chain, and
    InvalidInput if the directory is not empty. A lost line of the access log is left empty, and `verify.py` reports it.
    """
    proofs = [(batch, await _proof(ledger, batch)) for batch in batches]
    log = await available_parts(ledger, pid)
    anchors = [log.anchor, *(reply.anchor for _, reply in proofs)]
    passages = max(map(ledger.epochs.passages_to, anchors), key=len)
    form = LATER_FORMAT if passages else FORMAT
    content = _Content(form, pid, ledger.founding.chain)
    for batch, reply in proofs:
        content.add(batch, reply)
    content.files["proofs.json"] = _dump(content.proofs(log.genesis, passages))
    content.files["access-log.json"] = _dump(
        {
            "format": form,
            "pid": pid.hex(),
            "height": log.height,
            "lines": [line.hex() for line in log.lines],
            "releases": [report.hex() for report in log.releases],
            "head": None if log.head is None else log.head.hex(),
            "state": encode(log.proof).hex(),
            "anchor": encode(log.anchor).hex(),
        }
    )
    content.files["verify.py"] = (files("p2pledger.records") / "standalone_verify.py").read_bytes()
    await trio.to_thread.run_sync(_write, folder, content.files)
    return sum(len(batch.data) for batch in batches)


async def _proof(ledger: LedgerClient, batch: OwnBatch) -> StateReply:
    manifest = batch.manifest
    reply = await ledger.proven(state_keys.batch(manifest.batch_id))
    if reply.value is None:
        raise Unavailable(f"checkpoint {reply.height} has no batch {manifest.batch_id.hex()} yet; try again later")
    terms = decode(RecordedBatch, reply.value, limits.STATE_VALUE_BYTES_MAX).terms
    if (terms.root, terms.pid) != (manifest.root(), manifest.pid):
        raise ProofError(f"batch {manifest.batch_id.hex()}: its manifest does not match the Merkle root on the chain")
    return reply


class _Content:
    """The files of an export while it is being assembled."""

    def __init__(self, form: str, pid: bytes, chain: bytes) -> None:
        self.files: dict[str, bytes] = {}
        self._form, self._pid, self._chain = form, pid, chain
        self._batches: list[dict[str, Any]] = []
        self._lines: dict[str, int] = {}

    def add(self, batch: OwnBatch, reply: StateReply) -> None:
        assert reply.value is not None, "only a batch that the chain has is added"
        self._batches.append(
            {
                "batch": batch.manifest.batch_id.hex(),
                "height": reply.height,
                "value": reply.value.hex(),
                "state": encode(reply.proof).hex(),
                "anchor": encode(reply.anchor).hex(),
                "records": list(self._records(batch)),
                "absent": [{"index": index, "reason": why} for index, why in sorted(batch.absent.items())],
            }
        )

    def proofs(self, genesis: bytes, passages: tuple[EpochChangeProof, ...]) -> dict[str, Any]:
        return {
            "format": self._form,
            "chain": self._chain.hex(),
            "pid": self._pid.hex(),
            "genesis": genesis.hex(),
            **({"passages": [encode(passage).hex() for passage in passages]} if passages else {}),
            "batches": self._batches,
        }

    def _records(self, batch: OwnBatch) -> Iterator[dict[str, Any]]:
        prove = batch.manifest.proofs()
        for entry in batch.manifest.entries:
            if entry.index not in batch.data:
                continue
            data = batch.data[entry.index]
            if entry.media_type.endswith("json"):
                name, breaks = f"records/{entry.resource_type}.ndjson", _breaks(data)
                self.files[name] = self.files.get(name, b"") + _BREAKS.sub(b"", data) + b"\n"
            else:
                own = f"{batch.manifest.batch_id.hex()}-{entry.index}"
                name, breaks = f"records/{own}.{ending_of(entry.media_type)}", []
                self.files[name] = data
            self._lines[name] = self._lines.get(name, 0) + 1
            proof = prove(entry.index)
            yield {
                "index": entry.index,
                "file": name,
                "line": self._lines[name],
                "breaks": breaks,
                "media_type": entry.media_type,
                "salt": entry.salt.hex(),
                "leaf": encode(proof.leaf).hex(),
                "path": [one.hex() for one in proof.path],
            }


def _breaks(data: bytes) -> list[list[int | str]]:
    return [[found.start(), found[0].hex()] for found in _BREAKS.finditer(data)]


def _dump(document: object) -> bytes:
    return (json.dumps(document, indent=1, ensure_ascii=False) + "\n").encode()


def _write(folder: Path, contents: Mapping[str, bytes]) -> None:
    make_private_folder(folder)
    if any(folder.iterdir()):
        raise InvalidInput(f"{folder} is not empty: choose a new or empty directory for the export")
    make_private_folder(folder / "records")
    for name, data in contents.items():
        create_private(folder / name, data)
    sums = "".join(f"{sha256(contents[name]).hex()}  {name}\n" for name in sorted(contents))
    create_private(folder / "SHA256SUMS", sums.encode())
