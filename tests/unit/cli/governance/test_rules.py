"""rules, upgrade: members of a chain of 0.1.0 adopt the next rules, and see who is not ready."""

import json

import pytest
from msgspec.structs import replace

from p2pledger.client.upgrade import signers
from p2pledger.health import pruning, upgrade
from p2pledger.health.protocol_versions import two
from p2pledger.node.home.stores import has_promised
from p2pledger.node.storage.ledger import LmdbLedgerStore
from p2pledger.primitives import limits
from p2pledger.primitives.errors import InvalidInput
from tests.support.client import town as stage
from tests.support.client.town import NAMES, run, said, town_in
from tests.support.ledger.ledger import founding_of

pytestmark = pytest.mark.slow


def test_the_status_names_the_next_step_of_an_upgrade_by_proposal(tmp_path, monkeypatch):
    with town_in(tmp_path, monkeypatch, two.RULES) as town:
        status = ("upgrade", "status", "--home", town.home())
        assert run(*status).stderr.startswith("the chain has protocol version 2. To adopt version 3, one member runs")
        run("chain", "upgrade", "propose", "--home", town.home())
        assert run(*status).stderr.startswith("the chain has protocol version 2; proposal 1 for version 3 waits for")
        for word in ("promise", "adopt"):
            assert "only for leaving protocol version 1" in said(run("rules", word, "--home", town.home(), expect=75))
        monkeypatch.setattr("p2pledger.chain.block.PROTOCOL_VERSION", 2)
        assert run(*status).stderr == "this program has no newer protocol version for the chain to adopt\n"


@pytest.fixture
def upgraded(town, monkeypatch):
    """Three of four have programs that know rules 2; the last one runs release 0.1.0."""
    for home in town.homes[:3]:
        home.data.mkdir(exist_ok=True)
        founding = home.founding
        LmdbLedgerStore(home.ledger, founding.chain, home.node, founding.header.hash).close()
    real = stage.condition_of

    def condition_of(*given):
        reply, promised = real(*given), {home.node: 1 + has_promised(home) for home in town.homes[:3]}
        return replace(
            reply, validators=tuple(replace(one, promised=promised.get(one.node)) for one in reply.validators)
        )

    monkeypatch.setattr(stage, "condition_of", condition_of)
    while town.chain.height <= 100:
        town.chain.tick()
    return town


def missing(town):
    """By member."""
    shown = json.loads(run("upgrade", "status", "--home", town.home(), "--output", "json").stdout)
    return {one["member"]: one["missing"] for one in shown["members"]}


def test_members_adopt_the_next_rules_without_one_that_was_forgotten(upgraded, tmp_path):
    """Each node promises first; then the members sign one transaction, and each for its node."""
    homes, draft = [home.layout.root for home in upgraded.homes], tmp_path / "draft"
    assert "chain upgrade promise" in missing(upgraded)[NAMES[1]]
    assert "this node is not ready" in said(run("rules", "adopt", "--home", homes[0], expect=78))
    run("rules", "promise", "--yes", "--home", homes[0])
    assert "only 1 of 3 needed nodes" in said(run("rules", "adopt", "--home", homes[0], expect=75))
    for home in homes[1:3]:
        run("rules", "promise", "--yes", "--home", home)
    assert missing(upgraded) == dict.fromkeys(NAMES[:3], "") | {
        NAMES[3]: "its node runs release 0.1.0: install this release"
    }
    run("rules", "adopt", "--home", homes[0], "--to", draft)
    assert "the members adopt rules 2" in run("tx", "show", draft, "--home", homes[1]).stdout
    for number, home in enumerate(homes[1:3]):
        signed = tmp_path / f"signed {number}"
        run("tx", "sign", draft, "--home", home, "--to", signed)
        draft = signed
    run("tx", "submit", draft, "--home", homes[0])
    approved = pruning.approved(1, upgraded.chain.state)
    assert approved is not None and approved.subject == upgrade.marker(upgraded.chain.chain, 2).subject


def test_several_drafts_of_an_adoption_have_different_nonces(upgraded, tmp_path, monkeypatch):
    """Else the ledger would take only one of two; here there is room for three."""
    monkeypatch.setattr(limits, "COSIGNERS_MAX", 3)
    monkeypatch.setattr(limits, "NONCE_WINDOW", 6)
    homes = [home.layout.root for home in upgraded.homes]
    for home in homes[:3]:
        run("rules", "promise", "--yes", "--home", home)
    run("rules", "adopt", "--home", homes[0], "--to", tmp_path / "draft")
    drafts = [tmp_path / name for name in ("draft", "draft.2", "draft.3")]
    shown = [json.loads(run("tx", "show", one, "--home", homes[0], "--output", "json").stdout) for one in drafts]
    assert len({one["nonce"] for one in shown}) == 3


def test_a_node_signs_only_after_its_promise(upgraded, tmp_path):
    """A2: its signature says that no program of 0.1.0 will vote for it again."""
    homes, draft = [home.layout.root for home in upgraded.homes], tmp_path / "draft"
    for home in homes[:3]:
        run("rules", "promise", "--yes", "--home", home)
    run("rules", "adopt", "--home", homes[0], "--to", draft)
    upgraded.homes[1].ledger.rename(tmp_path / "lost")
    assert "this node is not ready" in said(run("tx", "sign", draft, "--home", homes[1], expect=78))


@pytest.mark.parametrize(("members", "drafts"), [(4, 1), (13, 1), (14, 2), (31, 21)])
def test_large_consortia_need_several_drafts(members, drafts):
    """Each has a majority of the organisations; together they have the nodes of a quorum."""
    founding = founding_of([f"House {number}" for number in range(members)])
    cards, quorum = founding.genesis.cards, founding.validators.q
    found = signers(cards, cards[1], cards, quorum)
    assert len(found) == drafts
    assert all(len(one.organisations) == members // 2 for one in found)
    assert all(len(one.organisations) + len(one.nodes) <= 16 for one in found)
    assert len({node for one in found for node in one.nodes}) >= quorum


def test_more_than_31_members_cannot_leave_rules_1():
    """Their majority takes all the signatures that a transaction has room for."""
    cards = founding_of([f"House {number}" for number in range(32)]).genesis.cards
    with pytest.raises(InvalidInput, match="too many"):
        signers(cards, cards[0], cards, 1)
