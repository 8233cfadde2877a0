"""Describe deployments, proposals, events and refusals for the `contract` commands and for `proposal list`."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import click

from p2pledger.chain.validators import quorum
from p2pledger.cli.common.output import CommandContext
from p2pledger.client.members import Membership
from p2pledger.client.plurals import counted
from p2pledger.client.time_display import moment
from p2pledger.contracts.arguments import format_value
from p2pledger.execution.proposals import count_validators_of
from p2pledger.health.deployed.catalogue import Deployment
from p2pledger.health.deployed.changes import Close, Deploy, Retire
from p2pledger.health.deployed.proposals import ContractProposal, ContractPropose
from p2pledger.primitives.errors import Code, Refused, Rejected
from p2pledger.rules.two import PERIODS


@contextmanager
def with_advice(advice: Mapping[Code, str]) -> Iterator[None]:
    """Add to a refusal what its code means for this command."""
    try:
        yield
    except (Refused, Rejected) as refusal:
        if refusal.code in advice:
            refusal.add_note(advice[refusal.code])
        raise


def terms(deployed: Deploy | Deployment) -> dict[str, Any]:
    """Return what the members vote on besides the program."""
    outage = {} if deployed.use == "contract" else {"outage": deployed.outage}
    sentences = {f"sentence {language}": text for language, text in deployed.sentences}
    return {"use": deployed.use, "bytes allowed": deployed.bytes_max, **outage, **sentences}


def show_source(session: CommandContext, facts: Mapping[str, Any], source: str) -> None:
    """Print a program with facts about it. They become comments, so that the output can be saved and tested."""
    if session.form != "table":
        session.show({**facts, "source": source})
        return
    for name, value in facts.items():
        click.echo(f"# {name}: {value}")
    click.echo(source, nl=False)


def describe_event(event: Mapping[str, Any]) -> str:
    """Describe an event by its name and fields, in the notation of `contract call`."""
    return " ".join([event["event"], *_pairs(event["fields"])])


def describe_row(key: Any, value: Any) -> dict[str, str]:
    """Describe a row's key as `contract row` takes it, and its value in the notation of `contract call`."""
    parts = tuple(key.values()) if isinstance(key, dict) else key
    return {
        "key": format_value(parts),
        "row": " ".join(_pairs(value)) if isinstance(value, dict) else format_value(value),
    }


def _pairs(fields: Mapping[str, Any]) -> list[str]:
    return [f"{name}={format_value(value)}" for name, value in fields.items()]


def describe_change(operation: ContractPropose) -> str:
    """Describe what a proposal would change."""
    match operation.change:
        case Deploy(use):
            return f"deploy {use} {operation.name}"
        case Close():
            return f"close template {operation.name} to new consents"
        case Retire():
            return f"retire {operation.name}"


def proposal_row(found: Membership, proposal: ContractProposal, time_ms: int) -> dict[str, Any]:
    """Return a proposal's row in 'proposal list'."""
    until_ms = proposal.until_ms(PERIODS, found.present)
    return {
        "number": proposal.number,
        "change": describe_change(proposal.operation),
        "by": found.name(proposal.proposer),
        "waits for": _waits_for(found, proposal, time_ms),
        "open until": "its time is over" if time_ms > until_ms else moment(until_ms),
    }


def _waits_for(found: Membership, proposal: ContractProposal, time_ms: int) -> str:
    present = found.present
    due_ms = proposal.due_ms(PERIODS, present)
    if due_ms is None:
        votes = max(1, quorum(len(present.validators)) - count_validators_of(proposal.agree, present))
        silent = {seat.organisation for seat in present.validators}.difference(proposal.agree, proposal.against)
        return f"{counted(votes, 'more vote')}; not heard from {', '.join(sorted(map(found.name, silent))) or 'nobody'}"
    if time_ms < due_ms:
        return f"all members to agree, or the notice period to end, {moment(due_ms)}"
    return "a node to adopt it, which is automatic unless too much is deployed already"
