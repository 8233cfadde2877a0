"""An old proof, though valid, never passes for the absence of something."""

import ast
from pathlib import Path

import pytest
from msgspec.structs import replace

from p2pledger.client import fresh
from p2pledger.client.fresh import Stale, fresh_checkpoint, fresh_state, lasting_state
from p2pledger.engine.diagnosis import Check, Problem, ProblemKind
from p2pledger.health import state_keys
from p2pledger.health.wire.api import ConditionReply, CurrentReply, GetCondition, GetCurrent, GetState, GetStatus
from tests.support.client.chain import Chain
from tests.support.client.nodes import HonestNode, MisbehavingNode, client_of, status_of
from tests.support.health.world import BERG, batch
from tests.support.ledger.ledger import id16

NEW, OLD = state_keys.batch(id16("new")), state_keys.batch(id16("old"))


class Moved:
    """A chain that has recorded a batch since the proofs in `before` were made."""

    def __init__(self):
        self.chain = chain = Chain()
        chain.submit(BERG, batch(batch_id=id16("old")))
        chain.tick()
        organisations = (state_keys.organisation(card.organisation) for card in chain.founding.genesis.cards)
        self.before = {key: chain.state_reply(key) for key in (NEW, OLD, *organisations)}
        self.status = status_of(chain, 0)
        chain.submit(BERG, batch(batch_id=id16("new")))
        chain.tick()

    def with_old_proofs(self, times=10**9):
        """Return a node at the tip whose first proofs are old, as after a restore."""
        left = iter(range(times))

        async def behave(_, request):
            if isinstance(request, GetState) and next(left, None) is not None:
                return replace(self.before[request.key], id=request.id)
            return None

        return MisbehavingNode(self.chain, behave)

    def behind(self, *troubles, knows_peers=False):
        """Return a node for which the old state is the newest."""

        async def behave(_, request):
            match request:
                case GetState():
                    return replace(self.before[request.key], id=request.id)
                case GetCurrent():
                    return CurrentReply(request.id, self.before[request.key].value)
                case GetStatus():
                    peers = (status_of(self.chain, 0) if knows_peers else self.status).peers
                    return replace(self.status, id=request.id, is_ready=not troubles, peers=peers)
                case GetCondition():
                    return ConditionReply(request.id, (), troubles)
            return None

        return MisbehavingNode(self.chain, behave)


@pytest.fixture(scope="module")
def moved():
    return Moved()


@pytest.fixture
def impatient(monkeypatch):
    monkeypatch.setattr(fresh, "WAIT_S", 0.0)


def trouble(kind, breaks):
    return Problem(kind, f"it is {kind}", "", breaks)


NODES = {
    "old proofs": lambda moved: moved.with_old_proofs(),
    "syncing": lambda moved: moved.behind(trouble(ProblemKind.BEHIND, Check.CAUGHT_UP)),
    "just started": lambda moved: moved.behind(trouble(ProblemKind.ASKING, Check.VOTING)),
    "cut off": lambda moved: moved.behind(trouble(ProblemKind.QUORUM_MISSING, Check.QUORUM_LINKED)),
    "a few blocks behind its peers": lambda moved: moved.behind(knows_peers=True),
}


@pytest.mark.parametrize("node", NODES.values(), ids=NODES)
async def test_an_old_absence_means_try_again(moved, impatient, node):
    async with client_of(moved.chain, [node(moved)], BERG) as ledger:
        assert (await ledger.state(NEW))[1] is None
        for read in (fresh_state, lasting_state, lambda ledger, _: fresh_checkpoint(ledger)):
            with pytest.raises(Stale, match="try again"):
                await read(ledger, NEW)
        assert (await lasting_state(ledger, OLD))[1] is not None


async def test_the_next_checkpoint_is_waited_for(moved):
    async with client_of(moved.chain, [moved.with_old_proofs(times=2)], BERG) as ledger:
        assert (await fresh_state(ledger, NEW))[1] == moved.chain.state.get(NEW) is not None


async def test_an_old_proof_of_an_unchanged_value_is_good(moved, impatient):
    async with client_of(moved.chain, [moved.with_old_proofs()], BERG) as ledger:
        assert await fresh_state(ledger, OLD) == (moved.before[OLD].height, moved.before[OLD].value)


@pytest.mark.slow
@pytest.mark.parametrize("node", [*NODES.values(), lambda moved: moved.behind()], ids=[*NODES, "lying"])
async def test_other_nodes_make_up_for_the_first(moved, node):
    nodes = [node(moved), HonestNode(moved.chain), HonestNode(moved.chain)]
    async with client_of(moved.chain, nodes, BERG) as ledger:
        assert (await fresh_state(ledger, NEW))[1] is not None
    async with client_of(moved.chain, nodes, BERG) as ledger:
        await fresh_checkpoint(ledger)
        assert (await ledger.state(NEW))[1] is not None


async def test_a_node_that_does_not_vote_can_still_know_the_tip(moved, impatient):
    async def behave(_, request):
        if isinstance(request, GetCondition):
            return ConditionReply(request.id, (), (trouble(ProblemKind.JOURNAL_OLD, Check.VOTING),))
        return replace(status_of(moved.chain, request.id), is_ready=False) if isinstance(request, GetStatus) else None

    async with client_of(moved.chain, [MisbehavingNode(moved.chain, behave)], BERG) as ledger:
        assert (await fresh_state(ledger, state_keys.batch(id16("none"))))[1] is None


# Every reader of proven state has decided whether an old proof will do.

SHOWN = "shows or passes on what a checkpoint proves"
CHECKED = "whoever acts on the result has asked for a fresh checkpoint or value first"
HARMLESS = "an old answer leads to a retry, or to a transaction that the chain decides"
MAY_BE_OLD = {
    "applications/extracts.py:_ask_package": SHOWN,
    "applications/extracts.py:ask_extract": SHOWN,
    "records/audit/readers.py:look": SHOWN,
    "records/audit/readers.py:roles_of": SHOWN,
    "cli/contracts/contract.py:work": SHOWN,
    "cli/governance/tree_depth.py:_sample": HARMLESS,
    "client/contracts.py:_recent_state": CHECKED,
    "client/contracts.py:list_proposals": SHOWN,
    "client/discovery.py:fetch_address_book": HARMLESS,
    "client/discovery.py:with_certificates": HARMLESS,
    "client/members.py:_organisation_proposals": SHOWN,
    "client/members.py:lost_by": CHECKED,
    "client/members.py:membership": CHECKED,
    "client/patients.py:patient_history": SHOWN,
    "client/patients.py:supports_enrolment": SHOWN,
    "client/policies.py:offered_templates": SHOWN,
    "client/threshold_keys.py:audit_releases": CHECKED,
    "client/threshold_keys.py:newest": CHECKED,
    "client/threshold_keys.py:of_epoch": CHECKED,
    "client/threshold_keys.py:standing": CHECKED,
    "custodian/checks/addresses.py:check_addresses": HARMLESS,
    "custodian/erasure/steps.py:erased_parts": CHECKED,
    "custodian/ingest/commit.py:patient_of": CHECKED,
    "custodian/ingest/deposits.py:_acknowledged": HARMLESS,
    "records/judge/sampling.py:differing_rows": CHECKED,
    "applications/medicines/client.py:take_over_operations": HARMLESS,
    "records/lost_labels.py:batch": CHECKED,
    "records/lost_labels.py:version": CHECKED,
    "records/patient_export.py:_proof": HARMLESS,
    "applications/trials/history.py:fetch_study_history": CHECKED,
    "wallet/consent_client.py:_visible_consents": SHOWN,
    "wallet/consent_client.py:grant_operations": CHECKED,
    "wallet/identities.py:as_known": SHOWN,
}


def readers_of_proofs():
    """Yield the functions that call `state`, `proven` or `can` of a ledger client directly."""
    root = Path(fresh.__file__).parents[1]
    for path in root.rglob("*.py"):
        where, source = path.relative_to(root).as_posix(), path.read_text()
        if where.startswith(("sim/", "demo/", "gateway/", "portal/", "client/fresh")) or "ledger" not in source:
            continue
        for function in ast.walk(ast.parse(source)) if any(f"ledger.{name}(" in source for name in READS) else ():
            if isinstance(function, ast.AsyncFunctionDef):
                text = ast.unparse(function)
                if any(f"ledger.{name}(" in text for name in READS):
                    yield f"{where}:{function.name}"


READS = ("state", "proven", "can")


@pytest.mark.slow
def test_whoever_reads_a_proof_that_may_be_old_has_a_reason():
    """Use `client/fresh.py` if the code acts on the absence of something. Otherwise add the function to MAY_BE_OLD."""
    readers = set(readers_of_proofs())
    assert readers and sorted(readers - MAY_BE_OLD.keys()) == []
