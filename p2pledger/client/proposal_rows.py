"""Describe open proposals and what each waits for, for `proposal list`, `doctor` and the network page."""

from collections.abc import Iterable, Mapping
from typing import Any

from msgspec.structs import asdict

from p2pledger.chain.validators import quorum
from p2pledger.client.members import Membership, ProposalProgress, waiting
from p2pledger.client.plurals import counted
from p2pledger.client.time_display import moment
from p2pledger.execution.proposals import (
    Change,
    ParametersChange,
    Proposal,
    RulesChange,
    SeatsChange,
    count_validators_of,
)
from p2pledger.health.deployed.changes import Close, Deploy, Retire
from p2pledger.health.deployed.proposals import ContractProposal, ContractPropose
from p2pledger.health.identity.directory import OrganisationRegister
from p2pledger.health.identity.membership import OrganisationRekey, OrganisationResume, OrganisationSuspend
from p2pledger.health.identity.organisation_proposals import Action, OrganisationProposal
from p2pledger.health.key_release.lost_shares import LostShares
from p2pledger.health.protocol_versions import two
from p2pledger.health.protocol_versions.two import PERIODS
from p2pledger.health.threshold_key.share_reports import FROM_VERSION


def open_proposals(found: Membership, time_ms: int, short: Mapping[int, str] | None = None) -> list[dict[str, Any]]:
    """Return a row for each open proposal. `short` says, by number, which key shares a proposal lacks."""
    rows = [_row(found, proposal, time_ms, (short or {}).get(proposal.number)) for proposal in found.open]
    rows += [organisation_row(found, proposal, time_ms) for proposal in found.about_organisations]
    rows += [contract_row(found, proposal, time_ms) for proposal in found.about_contracts]
    return sorted(rows, key=lambda row: row["number"])


def _row(found: Membership, proposal: Proposal, time_ms: int, shortage: str | None) -> dict[str, Any]:
    wait = waiting(proposal, found.present, two.PERIODS)
    return {
        "number": proposal.number,
        "change": describe_change(found, proposal.change),
        "by": found.name(proposal.organisation),
        "waits for": _waits_for(found, wait, time_ms, found.lost.get(proposal.number), shortage),
        "open until": "its time is over" if time_ms > wait.until_ms else moment(wait.until_ms),
    }


def _waits_for(
    found: Membership, wait: ProposalProgress, time_ms: int, lost: LostShares | None, shortage: str | None
) -> str:
    """Describe the next thing that a proposal is waiting for, and who can provide it."""
    if not wait.nodes:
        return "nothing: another change has made it impossible"
    if wait.due_ms is None:
        votes = counted(wait.votes, "more vote")
        return f"{votes}; not heard from {_names(found, wait.undecided) or 'nobody'}"
    if time_ms < wait.due_ms:
        return f"the notice period to end, {moment(wait.due_ms)}"
    if shortage is not None:
        return f"key shares: {shortage}"
    if lost is not None and lost.joint_keys and found.present.rules < FROM_VERSION:
        return "new shares of the threshold key, which the nodes create automatically"
    if lost is not None and lost.records:
        return f"'record reseal' by {_names(found, lost.records)}: {counted(sum(lost.records.values()), 'record')}"
    nodes = f"the nodes of {_names(found, [seat.organisation for seat in wait.nodes])}: {wait.nodes_needed} at least"
    newcomers = _names(found, [seat.organisation for seat in wait.newcomers])
    return f"{nodes}, among them {newcomers}" if newcomers else nodes


def describe_change(found: Membership, change: Change) -> str:
    """Describe what a proposal would change."""
    match change:
        case SeatsChange():
            return _describe_validator_change(found, change)
        case ParametersChange():
            before, after = asdict(found.present.parameters.extended), asdict(change.parameters)
            return ", ".join(f"{key} {before[key]} -> {value}" for key, value in after.items() if value != before[key])
        case RulesChange():
            return f"rules {change.rules}"


def _describe_validator_change(found: Membership, change: SeatsChange) -> str:
    leaving = [seat.organisation for seat in found.present.validators if seat.id in change.leaving]
    coming = [newcomer.organisation for newcomer in change.coming]
    renewed = sorted(set(leaving) & set(coming))
    parts = [
        ("new keys for", renewed),
        ("admit", [one for one in coming if one not in renewed]),
        ("remove", [one for one in leaving if one not in renewed]),
    ]
    text = "; ".join(f"{what} {_names(found, who)}" for what, who in parts if who)
    if len(leaving) < len(change.leaving):
        text = "; ".join(filter(None, (text, "remove a member that has changed its keys since")))
    return f"{text}; some records may become unreadable" if change.gives_up_records else text


def _names(found: Membership, organisations: Iterable[bytes]) -> str:
    return ", ".join(sorted({found.name(one) for one in organisations}))


def organisation_row(found: Membership, proposal: OrganisationProposal, time_ms: int) -> dict[str, Any]:
    """Return a proposal's row in 'proposal list'."""
    voters = ", ".join(sorted(found.name(voter) for voter, _ in proposal.votes))
    return {
        "number": proposal.number,
        "change": _describe_action(found, proposal.action),
        "by": found.name(proposal.proposer),
        "waits for": f"a majority; in favour so far: {voters}",
        "open until": "its time is over" if time_ms > proposal.until_ms else moment(proposal.until_ms),
    }


def _describe_action(found: Membership, action: Action) -> str:
    """Describe an action. New keys are shown in full, because the voters must compare them with their owner's."""
    name = found.name(action.organisation)
    match action:
        case OrganisationSuspend():
            return f"suspend {name}"
        case OrganisationResume():
            return f"resume {name}"
        case OrganisationRekey():
            return f"rekey {name}: account {action.account.hex()}, box {action.box.hex()}"
        case OrganisationRegister():
            return f"register {action.name} ({action.kind}): account {action.account.hex()}, box {action.box.hex()}"


def describe_contract_change(operation: ContractPropose) -> str:
    """Describe what a proposal would change."""
    match operation.change:
        case Deploy(use):
            return f"deploy {use} {operation.name}"
        case Close():
            return f"close template {operation.name} to new consents"
        case Retire():
            return f"retire {operation.name}"


def contract_row(found: Membership, proposal: ContractProposal, time_ms: int) -> dict[str, Any]:
    """Return a proposal's row in 'proposal list'."""
    until_ms = proposal.until_ms(PERIODS, found.present)
    return {
        "number": proposal.number,
        "change": describe_contract_change(proposal.operation),
        "by": found.name(proposal.proposer),
        "waits for": _contract_waits_for(found, proposal, time_ms),
        "open until": "its time is over" if time_ms > until_ms else moment(until_ms),
    }


def _contract_waits_for(found: Membership, proposal: ContractProposal, time_ms: int) -> str:
    present = found.present
    due_ms = proposal.due_ms(PERIODS, present)
    if due_ms is None:
        votes = max(1, quorum(len(present.validators)) - count_validators_of(proposal.agree, present))
        silent = {seat.organisation for seat in present.validators}.difference(proposal.agree, proposal.against)
        return f"{counted(votes, 'more vote')}; not heard from {', '.join(sorted(map(found.name, silent))) or 'nobody'}"
    if time_ms < due_ms:
        return f"all members to agree, or the notice period to end, {moment(due_ms)}"
    return "a node to adopt it, which is automatic unless too much is deployed already"
