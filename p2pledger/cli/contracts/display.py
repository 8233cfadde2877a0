"""Describe deployments, events and refusals for the `contract` commands."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import click

from p2pledger.cli.common.output import CommandContext
from p2pledger.contracts.arguments import format_value
from p2pledger.health.deployed.catalogue import Deployment
from p2pledger.health.deployed.changes import Deploy
from p2pledger.moved import names_of
from p2pledger.primitives.errors import Code, Refused, Rejected


@contextmanager
def with_advice(advice: Mapping[Code, str]) -> Iterator[None]:
    """Add to a refusal what its code means for this command."""
    try:
        yield
    except (Refused, Rejected) as refusal:
        is_senders_limit = isinstance(refusal, Rejected) and refusal.code == Code.E_QUOTA  # No contract has run.
        if refusal.code in advice and not is_senders_limit:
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


__getattr__ = names_of(__name__)
