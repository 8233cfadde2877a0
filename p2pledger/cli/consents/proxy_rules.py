"""`p2pledger consent proxy rules`: show and vote on the consortium's rules for proxies."""

from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import say
from p2pledger.cli.consents.proxy_version import require_version_four
from p2pledger.primitives.errors import Code, InvalidInput, Refused

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.health.consent.proxy_rules import ProxyRule, ProxyRules


@click.group(cls=CommandGroup)
def rules() -> None:
    """Decide the age of confidential care, and which policies bind proxies.

    A rule takes effect as soon as more than half of the active members have voted for it within 14 days, and applies to
    existing proxies too. Vote for the rule in force to withdraw your vote. Needs protocol version 4.
    """


@rules.command("status")
@with_connection
def status(connection: Connection) -> None:
    """Show the rules in force, and who has voted to change them."""
    _show(connection, connection.ask(connection.anybody(), _in_force))


@rules.command("vote-age")
@click.option("--age", type=int, help="From this age on, a parent's powers leave out sensitive records.")
@click.option("--majority", type=int, help="The age at which a parent's powers end.")
@click.option("--none", "is_none", is_flag=True, help="Vote for having no such age, as on a new chain.")
@with_connection
def vote_age(connection: Connection, age: int | None, majority: int | None, is_none: bool) -> None:
    """Vote on the age from which sensitive records are withheld from parents by default.

    The chain has no birth dates. It counts back from the end of each parent's appointment, which is the day on which
    the child comes of age.

    \b
    Example:
      p2pledger consent proxy rules vote-age --age 14 --majority 18
    """
    from p2pledger.health.consent.proxy_rules import AGE_MAX, ConfidentialAge, NoConfidentialAge

    if is_none and age is None and majority is None:
        _vote(connection, NoConfidentialAge())
        return
    if is_none or age is None or majority is None:
        raise InvalidInput("give either --age and --majority, or --none")
    if not 0 <= age < majority <= AGE_MAX:
        raise InvalidInput(f"--age must be from 0 to below --majority, which is at most {AGE_MAX}")
    _vote(connection, ConfidentialAge(age, majority))


@rules.command("vote-policy")
@click.argument("name")
@click.argument("effect", type=click.Choice(("binds", "exempts")))
@with_connection
def vote_policy(connection: Connection, name: str, effect: str) -> None:
    """Vote on whether a consortium-wide policy binds proxies or exempts them, which is the default.

    \b
    Example:
      p2pledger consent proxy rules vote-policy charts-per-day binds
    """
    from p2pledger.health.consent.proxy_rules import PolicyBinding
    from p2pledger.health.deployed.catalogue import check_name

    check_name(name)
    try:
        _vote(connection, PolicyBinding(name, effect == "binds"))
    except Refused as error:
        if error.code is not Code.E_NOT_FOUND:
            raise
        raise InvalidInput(f"no consortium-wide policy named {name} is in force; see 'contract list'") from error


def _vote(connection: Connection, rule: "ProxyRule") -> None:
    from p2pledger.health.consent.proxy_rules import ProxyRuleVote

    async def work(ledger: "LedgerClient") -> "ProxyRules":
        await require_version_four(ledger)
        try:
            await ledger.submit(ProxyRuleVote(rule))
        except Refused as error:
            if error.code is not Code.E_DUP:
                raise
            say("that is already the rule, and you had no vote against it")
        return await _in_force(ledger)

    _show(connection, connection.ask(connection.organisation().account, work))


async def _in_force(ledger: "LedgerClient") -> "ProxyRules":
    from p2pledger.health import state_keys
    from p2pledger.health.consent.proxy_rules import decode_rules

    await require_version_four(ledger)
    return decode_rules(await ledger.current(state_keys.PROXY_RULES))


def _show(connection: Connection, found: "ProxyRules") -> None:
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.records.audit import words

    members = connection.members()
    votes = [
        f"{words.organisation(one.organisation, members)}: {_said(one.rule)}" for one in found.open_votes(now_ms())
    ]
    connection.session.show(
        {
            "confidential from age": None if found.age is None else found.age.age,
            "age of majority": None if found.age is None else found.age.majority,
            "policies that bind proxies": list(found.binding),
            "votes for a change": sorted(votes),
        }
    )


def _said(rule: "ProxyRule") -> str:
    from p2pledger.health.consent.proxy_rules import ConfidentialAge, PolicyBinding

    if isinstance(rule, PolicyBinding):
        return f"{rule.policy} {'binds' if rule.binds else 'exempts'} proxies"
    return f"age {rule.age}, majority {rule.majority}" if isinstance(rule, ConfidentialAge) else "no age"
