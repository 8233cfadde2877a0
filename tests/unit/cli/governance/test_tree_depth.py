"""Whoever proposes or votes for a deeper state tree is warned about released clients."""

import json
from pathlib import Path

import pytest

from p2pledger.cli.common.exit_statuses import USAGE
from p2pledger.health.protocol_versions import three, two
from tests.support.client.town import NAMES, run, said, town_in

pytestmark = pytest.mark.slow

WARNING = "0.2.0 cannot check the proofs"


def test_proposer_and_voters_are_warned(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with town_in(tmp_path, monkeypatch, three.RULES) as town:
        first, second = town.as_organisation(), town.as_organisation(NAMES[1])
        depth, change, keys, _ = json.loads(
            run("--output", "json", "chain", "tree-depth", "status", *first).stdout
        ).values()
        assert (depth, change) == (6, "none") and 0 < keys < 1_000
        assert "tree-depth propose" in said(run("proposal", "parameters", "tree_depth=8", *first, expect=USAGE))
        assert WARNING in run("chain", "tree-depth", "propose", 7, *first, input="n\n", expect=1).stderr
        assert WARNING in run("chain", "tree-depth", "propose", 8, "--yes", *first).stderr
        assert "tree_depth 6 -> 8" in run("--output", "json", "proposal", "list", *second).stdout
        assert WARNING in run("proposal", "agree", 1, *second).stderr
        assert WARNING in run("proposal", "parameters", "tree_depth=9", "tree_step=5", *second).stderr


def test_an_older_chain_is_told_to_upgrade(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with town_in(tmp_path, monkeypatch, two.RULES) as town:
        refused = run("chain", "tree-depth", "propose", 8, *town.as_organisation(), expect=USAGE)
        assert "chain upgrade propose" in said(refused)
