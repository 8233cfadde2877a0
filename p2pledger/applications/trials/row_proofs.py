"""Prove that some participants' rows are in a data cut, without disclosing anybody else's."""

import json
from collections.abc import Collection

import msgspec

from p2pledger.applications.trials.design import canonical
from p2pledger.applications.trials.study_folder import RUN_CHARACTERS_MAX, RowLeaves, StudyFolder
from p2pledger.health.trials import DataCut
from p2pledger.home.files import put_private
from p2pledger.home.paths import exists
from p2pledger.primitives import merkle
from p2pledger.primitives.errors import InvalidInput, ProofError


class _ProvenRow(msgspec.Struct):
    row: str
    place: int
    salt: bytes
    path: list[bytes]
    row_format: int = 1
    """Copied from the cut's own file, which the sponsor may keep private. Release 0.2.0 did not write it."""


def write_row_proofs(folder: StudyFolder, number: int, participants: Collection[str]) -> set[str]:
    """Write these participants' rows with proofs to `rows-N.json`, replacing any earlier selection.

    Returns the participants who have rows in the cut. Raises InvalidInput.
    """
    rows = folder.rows(number)
    if rows is None:
        raise InvalidInput(f"papers/cut-{number}.jsonl is missing, and all rows are needed to prove some of them")
    paper = folder.cut(number)
    leaves, chosen = RowLeaves(paper.salt), {}
    beginnings = tuple(b"[" + canonical(one) + b"," for one in participants)
    for place, row in enumerate(rows):
        leaves.add(row)
        if row.startswith(beginnings):
            chosen[place] = row
    tree = merkle.Tree(leaves.hashes)
    if tree.root != paper.root:
        raise InvalidInput(f"papers/cut-{number}.jsonl was changed after the cut; restore it from a backup")
    proven = [
        _ProvenRow(row.decode(), place, leaves.salt(place), list(tree.path(place)), paper.row_format)
        for place, row in chosen.items()
    ]
    put_private(folder.papers / f"rows-{number}.json", msgspec.json.encode(proven))
    return {json.loads(row)[0] for row in chosen.values()}


def read_proven_rows(folder: StudyFolder, number: int, cut: DataCut) -> list[bytes]:
    """Return the rows in `rows-N.json`, after checking their proofs against the cut. Raises ProofError."""
    proven = _read_proofs(folder, number)
    for one in proven:
        leaf = merkle.leaf_hash(one.salt + one.row.encode())
        if len(one.salt) != 32 or merkle.root_from_path(leaf, one.place, cut.rows, one.path) != cut.root:
            raise ProofError(f"data cut {number}: row {one.place + 1} does not match the commitment on the chain")
    return [one.row.encode() for one in {one.place: one for one in proven}.values()]


def is_legacy_cut(folder: StudyFolder, number: int) -> bool:
    """Return whether release 0.2.0 made this data cut. Return False if the study's folder has no file about the cut."""
    if exists(folder.papers / f"cut-{number}.json"):
        return folder.cut(number).row_format == 1
    return any(one.row_format == 1 for one in _read_proofs(folder, number))


def _read_proofs(folder: StudyFolder, number: int) -> list[_ProvenRow]:
    name = f"papers/rows-{number}.json"
    if not exists(folder.root / name):
        return []
    try:
        return msgspec.json.decode(folder.text(name, RUN_CHARACTERS_MAX), type=list[_ProvenRow])
    except (msgspec.MsgspecError, RecursionError) as error:
        raise ProofError(f"data cut {number}: {name}: {error}") from error
