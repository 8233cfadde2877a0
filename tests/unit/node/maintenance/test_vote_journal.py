"""A chain of one or two validators continues after a restore, and one of two never contradicts what it has signed."""

import shutil
from dataclasses import replace

import pytest
import trio

from p2pledger.consensus.messages import same_statement, slot
from p2pledger.custodian.backup.restore_losses import check_restore
from p2pledger.engine.diagnosis import ProblemKind
from p2pledger.home.home import Home
from p2pledger.node.home.backup import copy_node
from p2pledger.node.maintenance.vote_journal import silent_validator
from p2pledger.node.storage.sign_floor import SignFloor
from p2pledger.primitives.errors import ConfigError, InvalidInput, Unavailable
from tests.support.client.town import run, said
from tests.support.node.linked import homes_of, network_of

pytestmark = pytest.mark.slow


def backups_of(homes, folder):
    """Commit a block, and return a backup of each home."""
    with network_of(homes) as network:
        assert network.commits(homes[0], 1)
        network.run(1_000)
    copies = [copy_node(home, folder / f"copy-{at}", lambda _: None, lambda *_: None) for at, home in enumerate(homes)]
    return [Home.load(one.folder, {}) for one in copies]


@pytest.fixture(scope="module")
def originals(tmp_path_factory):
    folder = tmp_path_factory.mktemp("pair")
    homes = homes_of(folder / "homes", 2)
    return [*homes, *backups_of(homes, folder)]


@pytest.fixture
def pair(originals, tmp_path):
    """Two homes, and then their backups."""
    return [Home.load(shutil.copytree(one.layout.root, tmp_path / str(at)), {}) for at, one in enumerate(originals)]


def catch_up(network, copy):
    network.start(copy, accept_resign_risk=True)
    network.run(3_000)
    network.stop(copy)


def rebuild(network, copy, other):
    with silent_validator(copy) as silent:
        return silent.rebuild(network.nodes[other.node].testimony_about(copy))


def hashes_of(node):
    return [node.ledger.block(height).header.hash for height in range(1, node.ledger.tip() + 1)]


def contradictions(signed):
    first = {}
    messages = [one.message for one in signed]
    return [one for one in messages if not same_statement(first.setdefault((one.author, slot(one)), one), one)]


def test_the_silence_of_one_of_two_validators_does_not_end_by_itself(pair):
    _, other, copy, _ = pair
    with network_of([other]) as network:
        network.start(copy, accept_resign_risk=True)
        assert not network.commits(other, 2, within_ms=30_000)


def lose_and_restore(pair, lost, steps, alone_ms):
    """Lose a machine so many steps into a block, after it has run on for `alone_ms` without being heard."""
    home, other, copy = pair[lost], pair[1 - lost], pair[2 + lost]
    with network_of([home, other]) as network:
        assert network.commits(home, 2)
        network.run(1_000)
        network.submit(home, 3)
        for _ in range(steps):
            network.step()
        network.run_unheard(home, alone_ms)
        committed = hashes_of(network.nodes[home.node])
        network.stop(home)
        catch_up(network, copy)
        last_view = max(one.message.view for one in network.signed if one.message.author == home.validator)
        assert rebuild(network, copy, other).view > last_view
        for number in (4, 5):  # The second start finds no reason to fall silent either.
            restored = network.start(copy)
            assert network.commits(copy, number)
            assert hashes_of(restored)[: len(committed)] == committed
            network.stop(copy)
        assert contradictions(network.signed) == []


@pytest.mark.parametrize("lost", [0, 1])
@pytest.mark.parametrize(("steps", "alone_ms"), [(0, 0), (4, 0), (4, 8_000), (8, 0)])
def test_one_of_two_validators_votes_again_without_signing_twice(pair, lost, steps, alone_ms):
    lose_and_restore(pair, lost, steps, alone_ms)


@pytest.mark.extended("exhaustive")
@pytest.mark.parametrize("lost", [0, 1])
@pytest.mark.parametrize("alone_ms", [0, 8_000])
@pytest.mark.parametrize("steps", range(16))
def test_it_does_so_whenever_its_machine_was_lost(pair, lost, steps, alone_ms):
    lose_and_restore(pair, lost, steps, alone_ms)


def test_a_node_that_lacks_blocks_stays_silent(pair):
    home, other, copy, _ = pair
    with network_of([home, other]) as network:
        assert network.commits(other, 2)
        network.stop(home)
        network.start(copy, accept_resign_risk=True)
        network.stop(copy)
        with pytest.raises(Unavailable, match="both nodes at the same height"):
            rebuild(network, copy, other)
    assert SignFloor(copy.layout.sign_floor).lost is not None


def test_two_restored_validators_cannot_vouch_for_each_other(pair):
    *_, copy, other_copy = pair
    with network_of([]) as network:
        network.start(other_copy, accept_resign_risk=True)
        catch_up(network, copy)
        with pytest.raises(InvalidInput, match="lost its vote journal too"):
            rebuild(network, copy, other_copy)


@pytest.mark.parametrize("problem", [ProblemKind.ASKING, ProblemKind.DISK_SLOW, ProblemKind.SIGNER_AWAY, "future_kind"])
def test_a_peer_is_no_witness_while_another_problem_may_conceal_that_its_journal_is_old(pair, problem):
    _, other, copy, _ = pair
    with network_of([other]) as network:
        catch_up(network, copy)
        testimony = network.nodes[other.node].testimony_about(copy)
    with silent_validator(copy) as silent:
        with pytest.raises(Unavailable, match=problem):
            silent.rebuild(replace(testimony, problems=frozenset([ProblemKind.QUORUM_MISSING, problem])))
        silent.rebuild(replace(testimony, problems=frozenset([ProblemKind.QUORUM_MISSING])))


def refusal(home, *options, expect=2):
    return said(run("node", "rebuild-journal", "--home", home.layout.root, *options, expect=expect))


def test_only_a_journal_that_was_accepted_as_lost_is_rebuilt(pair):
    home, _, copy, _ = pair
    assert "nothing to rebuild" in refusal(home)
    assert "--accept-resign-risk" in refusal(copy, expect=78)
    with network_of([]) as network:
        network.start(copy, accept_resign_risk=True)
        with pytest.raises(ConfigError), silent_validator(copy):
            pass
    assert "leave out --abandon-later-blocks" in refusal(copy, "--abandon-later-blocks")


def test_one_of_three_validators_waits_for_the_others(tmp_path):
    homes = homes_of(tmp_path / "homes", 3)
    copy = backups_of(homes, tmp_path)[0]
    with network_of([]) as network:
        catch_up(network, copy)
    assert "will end its silence by themselves" in refusal(copy, "--abandon-later-blocks")


def test_the_only_validator_continues_once_its_operator_abandons_the_later_blocks(tmp_path):
    (copy,) = backups_of(homes_of(tmp_path / "homes", 1), tmp_path)
    with network_of([]) as network:
        catch_up(network, copy)
        assert "every consent, restriction, erasure and log line in those blocks is then lost" in refusal(copy)
        done = run("node", "rebuild-journal", "--abandon-later-blocks", "--home", copy.layout.root)
        assert "the chain has lost everything after height" in done.output
        network.start(copy)
        assert network.commits(copy, 2)


def test_abandoned_blocks_fail_doctor_until_they_are_accepted_as_lost(tmp_path):
    """The vault service's database need not show a restore: it may have survived on a server."""
    (copy,) = backups_of(homes_of(tmp_path / "homes", 1), tmp_path)
    with network_of([]) as network:
        catch_up(network, copy)
    copy.layout.office_tables.unlink()
    home = "--home", copy.layout.root

    def findings():
        return " ".join(one.reason for one in trio.run(check_restore, copy, None, 0).findings)

    assert findings() == ""
    run("node", "rebuild-journal", "--abandon-later-blocks", *home)
    assert "restrictions" in findings()
    assert "after height" in run("member", "losses", *home, expect=1).output
    run("member", "losses", "--accept", *home)
    assert findings() == ""
