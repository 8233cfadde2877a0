"""Some participants' rows of a data cut, each with its proof, and nothing of anybody else's (F-51)."""

import json
from collections.abc import Collection

import msgspec

from p2pledger.health.trials import DataCut
from p2pledger.primitives import merkle
from p2pledger.primitives.errors import InvalidInput, ProofError
from p2pledger.storage.files import put_private
from p2pledger.trials.design import canonical
from p2pledger.trials.study_folder import RUN_CHARACTERS_MAX, Leaves, StudyFolder


class _ProvenRow(msgspec.Struct):
    row: str
    place: int
    salt: bytes
    path: list[bytes]


def show_rows(folder: StudyFolder, number: int, participants: Collection[str]) -> set[str]:
    """Write their rows of a cut, in place of those shown before; who of them has any. Raises InvalidInput."""
    rows = folder.rows(number)
    if rows is None:
        raise InvalidInput(f"papers/cut-{number}.jsonl is not here: only who has all rows can prove some")
    paper = folder.cut(number)
    leaves, chosen = Leaves(paper.salt), {}
    beginnings = tuple(b"[" + canonical(one) + b"," for one in participants)
    for place, row in enumerate(rows):
        leaves.add(row)
        if row.startswith(beginnings):
            chosen[place] = row
    tree = merkle.Tree(leaves.hashes)
    if tree.root != paper.root:
        raise InvalidInput(f"papers/cut-{number}.jsonl was changed after the cut")
    proven = [
        _ProvenRow(row.decode(), place, leaves.salt(place), list(tree.path(place))) for place, row in chosen.items()
    ]
    put_private(folder.papers / f"rows-{number}.json", msgspec.json.encode(proven))
    return {json.loads(row)[0] for row in chosen.values()}


def shown_rows(folder: StudyFolder, number: int, cut: DataCut) -> list[bytes]:
    """Those that a folder proves to be in a cut; raises ProofError."""
    name = f"papers/rows-{number}.json"
    if not (folder.root / name).exists():
        return []
    try:
        proven = msgspec.json.decode(folder.text(name, RUN_CHARACTERS_MAX), type=list[_ProvenRow])
    except (msgspec.MsgspecError, RecursionError) as error:
        raise ProofError(f"data cut {number}: {name}: {error}") from error
    for one in proven:
        leaf = merkle.leaf_hash(one.salt + one.row.encode())
        if len(one.salt) != 32 or merkle.root_from_path(leaf, one.place, cut.rows, one.path) != cut.root:
            raise ProofError(f"data cut {number}: row {one.place + 1} is not the one that the chain was told of")
    return [one.row.encode() for one in proven]
