"""The `p2pledger contract` commands that take a program from its author's file through the vote to retirement."""

from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.cli.common.values import Hex
from p2pledger.cli.contracts.source_files import read_source, translate_file
from p2pledger.cli.governance.vote_warnings import warn_of_deployment
from p2pledger.primitives.errors import Code, InvalidInput

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient, Receipt
    from p2pledger.health.deployed.catalogue import Deployment, Outage, Use
    from p2pledger.health.deployed.changes import Change

_NAME = click.argument("name")
_FILE = click.argument("file", type=FILE)
_NUMBER = click.argument("number", type=click.IntRange(1, 2**63 - 1))
_MIB = click.IntRange(0, 2**20)
_OUTAGE = click.Choice(["deny", "journal"])
_OUTAGE_HELP = "Without a quorum, whether a gateway refuses, or lets a node judge by its last state and journals."
_VERSION_TWO_NOTE = (
    "note: this is language version 2, which needs protocol version 4, and clients of release 0.4.0 or later"
)
_NO_VALIDATOR = "only members that run a validator can propose and vote"
_PROPOSE_ADVICE = {
    Code.E_ROLE: _NO_VALIDATOR,
    Code.E_DUP: "you have already proposed this; see 'proposal list'",
    Code.E_QUOTA: (
        "you have too many open proposals ('proposal list'), or too much is deployed ('contract list'). "
        "At most 8 policies can be in force, and their hooks may take 3,000 steps together"
    ),
}
_AGREE_ADVICE = {
    Code.E_ROLE: _NO_VALIDATOR,
    Code.E_DUP: "you have already agreed; 'proposal list' shows what the proposal is waiting for",
    Code.E_NOT_FOUND: "no open proposal about a contract has this number; it may be adopted already ('contract list')",
    Code.E_EXPIRED: "the proposal has expired; its member can propose it again",
    Code.E_STATE: "the proposal has a different hash, so your vote was not counted; run 'contract review' again",
    Code.E_QUOTA: "too much is deployed to adopt this; retire something first ('contract list')",
}


@click.command()
@_FILE
@with_session
def check(session: CommandContext, file: Path) -> None:
    """Check FILE as the nodes will, and show each function's cost.

    It also refuses purposes, roles and kinds that cannot occur. The cost is the most steps that a call can take. This
    command needs no chain, and does not run the file.
    """
    from p2pledger.contracts import checker
    from p2pledger.contracts.limits import STEPS_MAX

    program = checker.check(translate_file(file))
    if not program.actions and not program.hooks:
        raise InvalidInput(f"{file} has no @action, @admits or @holds function, so there is nothing to deploy")
    rows = [
        {"function": name, "kind": one.role, "steps": one.steps, "limit": STEPS_MAX[one.role]}
        for name, one in program.functions.items()
    ]
    session.show_all(rows, ["function", "kind", "steps", "limit"])
    if program.language > 1:
        say(_VERSION_TWO_NOTE)


@click.command()
@_NAME
@_FILE
@click.option(
    "--as",
    "use",
    type=click.Choice(["contract", "policy", "template"]),
    default="contract",
    show_default=True,
    help="A policy applies to the whole consortium, and a template where a patient attaches it to a consent.",
)
@click.option("--mib", type=_MIB, default=64, show_default=True, help="The quota for its rows, in MiB.")
@click.option("--outage", type=_OUTAGE, default="deny", show_default=True, help=_OUTAGE_HELP)
@click.option(
    "--sentence",
    "sentences",
    multiple=True,
    metavar="LANGUAGE=TEXT",
    help="What a template means to a patient, with {name} for each setting. Repeat it per language; en is required.",
)
@with_connection
def propose(
    connection: Connection, name: str, file: Path, use: "Use", mib: int, outage: "Outage", sentences: tuple[str, ...]
) -> None:
    """Propose to deploy FILE under a new NAME.

    It takes effect at once if all validators' members agree, or after the notice period if a quorum does.

    \b
    Example:
      p2pledger contract propose authorisations authorisations.py
    """
    from p2pledger.health.deployed.changes import Deploy

    program, texts = translate_file(file), tuple(sorted(map(_sentence, sentences)))
    if _deployed(connection, name) is not None:
        raise InvalidInput(f"the name {name} is taken; choose another, or propose a version with 'contract upgrade'")
    _require_language(connection, program, file)
    warn_of_deployment(connection.founding(), use)
    _warn_of_outages(use, outage)
    _propose(connection, name, Deploy(use, _for_chain(connection, program), mib << 20, outage, texts))


@click.command()
@_NAME
@_FILE
@click.option("--mib", type=_MIB, help="The quota for its rows, in MiB. [default: unchanged]")
@click.option("--outage", type=_OUTAGE, help=f"{_OUTAGE_HELP} [default: unchanged]")
@with_connection
def upgrade(connection: Connection, name: str, file: Path, mib: int | None, outage: "Outage | None") -> None:
    """Propose FILE as the next version of a contract or policy.

    The new version must keep every table and index. It may add tables and, from protocol version 4 on, fields that have
    a default. Templates cannot be upgraded.
    """
    from p2pledger.health.deployed.changes import Deploy

    program, before = translate_file(file), _deployed(connection, name)
    if before is None:
        raise InvalidInput(f"nothing is deployed under the name {name}; deploy it with 'contract propose'")
    _require_language(connection, program, file)
    program, bytes_max = _for_chain(connection, program), before.bytes_max if mib is None else mib << 20
    _warn_of_outages(before.use, outage or before.outage)
    _propose(connection, name, Deploy(before.use, program, bytes_max, outage or before.outage, before.sentences))


@click.command()
@_NAME
@with_connection
def close(connection: Connection, name: str) -> None:
    """Propose to close a template to new consents.

    The consents that already have the template keep working.
    """
    from p2pledger.health.deployed.changes import Close

    _propose(connection, name, Close())


@click.command()
@_NAME
@with_connection
def retire(connection: Connection, name: str) -> None:
    """Propose to end a contract, policy or template for good.

    It takes effect as soon as a quorum agrees, and the rows stay readable. Consents that have a retired template permit
    nothing, so consider 'contract close' for a template.
    """
    from p2pledger.health.deployed.changes import Retire

    connection.ask(connection.organisation().account, lambda ledger: _warn_of_dependents(ledger, name))
    _propose(connection, name, Retire())


@click.command()
@_NUMBER
@click.option("--diff", "as_diff", is_flag=True, help="Print only what differs from the deployed version.")
@with_connection
def review(connection: Connection, number: int, as_diff: bool) -> None:
    """Print proposal NUMBER, with the source that would run.

    The source is printed from the proven program on the chain. It has the author's docstrings, but no comments. A
    program with a wrong purpose, role or kind is printed without the hash that a vote needs.
    """
    from difflib import unified_diff

    from p2pledger.cli.contracts.display import show_source, terms
    from p2pledger.client.contracts import fetch_deployment, fetch_encoded_program, fetch_proposal
    from p2pledger.client.proposal_rows import describe_contract_change
    from p2pledger.contracts.printer import to_source
    from p2pledger.health.deployed.changes import Deploy, Retire

    async def work(ledger: "LedgerClient") -> None:
        proposal = await fetch_proposal(ledger, number)
        if proposal is None:
            raise InvalidInput(f"no open proposal about a contract has the number {number}; see 'proposal list'")
        operation, source = proposal.operation, ""
        before = await fetch_deployment(ledger, operation.name)
        proposer, _ = (await ledger.organisations())[proposal.proposer]
        facts = {"proposal": number, "change": describe_contract_change(operation), "by": proposer}
        if before is not None:
            facts["deployed now"] = f"{before.use}, version {before.version}"
        if isinstance(operation.change, Retire):
            await _warn_of_dependents(ledger, operation.name)
        if isinstance(operation.change, Deploy):
            warn_of_deployment(ledger.founding, operation.change.use)
            _warn_of_outages(operation.change.use, operation.change.outage)
            facts |= terms(operation.change)
            source = to_source(operation.change.program)
            await _require_right_words(ledger, connection.session, facts, operation.change.program)
            if as_diff and before is not None:
                old = to_source(await fetch_encoded_program(ledger, before.program))
                source = "".join(unified_diff(old.splitlines(True), source.splitlines(True), "deployed", "proposed"))
        show_source(connection.session, {**facts, "hash": operation.digest.hex()}, source)
        say(f"next: 'contract agree {number} {operation.digest.hex()}', or 'proposal reject {number}'")

    connection.ask(connection.organisation().account, work)


@click.command()
@_NUMBER
@click.argument("digest", type=Hex(32), metavar="HASH")
@with_connection
def agree(connection: Connection, number: int, digest: bytes) -> None:
    """Vote for proposal NUMBER, if it has the reviewed HASH.

    'contract review' prints the hash. Use 'proposal reject' to vote against a proposal, or to withdraw your own.

    'proposal agree' votes for any proposal, without a hash.
    """
    from p2pledger.cli.contracts.display import with_advice
    from p2pledger.health.deployed.proposals import ContractAgree

    vote = ContractAgree(number, digest)
    with with_advice(_AGREE_ADVICE):
        receipt = connection.ask(connection.organisation().account, lambda ledger: ledger.submit(vote))
    connection.session.show({"proposal": number, "adopted": _is_adopted(receipt)})
    if not _is_adopted(receipt):
        say("your vote is counted; 'proposal list' shows what the proposal is waiting for")


async def _require_right_words(
    ledger: "LedgerClient", session: CommandContext, facts: Mapping[str, object], program: bytes
) -> None:
    """Print a proposed program and raise InvalidInput if it has a wrong word. Line numbers match the output."""
    from p2pledger.cli.contracts.display import show_source
    from p2pledger.cli.contracts.words import check_words
    from p2pledger.contracts.printer import to_source
    from p2pledger.sdk.program_words import require_fit_for_version_three

    source, comments = to_source(program), "#\n" * len(facts) if session.form == "table" else ""
    try:
        check_words(program, comments + source, f"proposal {facts['proposal']}")
        if await _takes_literally(ledger, program):
            require_fit_for_version_three(program)
    except InvalidInput as error:
        show_source(session, facts, source)
        raise InvalidInput(f"{error}\nvote against it with 'proposal reject {facts['proposal']}'") from None


def _for_chain(connection: Connection, program: bytes) -> bytes:
    """Return a program in the form in which its purposes cover those below them on this chain."""
    from p2pledger.cli.contracts.words import for_version_three

    is_needed = connection.ask(connection.organisation().account, lambda ledger: _takes_literally(ledger, program))
    return for_version_three(program) if is_needed else program


async def _takes_literally(ledger: "LedgerClient", program: bytes) -> bool:
    """Return whether a program names a purpose that has others below it, and the chain would not cover those."""
    from p2pledger.client.fresh import has_operation
    from p2pledger.contracts.tree import decode_tree
    from p2pledger.health.consent.restrictions import Restrict
    from p2pledger.health.policies.expansion import implied_purposes

    return bool(implied_purposes(decode_tree(program))) and not await has_operation(ledger, Restrict)


def _require_language(connection: Connection, program: bytes, file: Path) -> None:
    """Raise InvalidInput, with the line that needs it, if the chain lacks the program's language version."""
    from p2pledger.client.contracts import newest_language
    from p2pledger.contracts.parser import translate
    from p2pledger.contracts.tree import decode_tree, language_of

    if language_of(decode_tree(program)) > 1:
        translate(*read_source(file), connection.ask(connection.organisation().account, newest_language))
        say(_VERSION_TWO_NOTE)


async def _warn_of_dependents(ledger: "LedgerClient", name: str) -> None:
    from p2pledger.client.contracts import list_dependents

    if dependents := await list_dependents(ledger, name):
        say(
            f"warning: {name} has tables that are read by {', '.join(dependents)}. Once it is retired, every call that "
            "reads them faults, and every policy or template that reads them denies the access"
        )


def _warn_of_outages(use: "Use", outage: "Outage") -> None:
    if (use, outage) == ("policy", "deny"):
        say(
            "warning: without a quorum, this policy closes every chart at every member, except for breaking the glass. "
            "A proposal with '--outage journal' keeps them open"
        )


def _sentence(option: str) -> tuple[str, str]:
    language, separator, text = option.partition("=")
    if not separator:
        raise InvalidInput('write --sentence as LANGUAGE=TEXT, for example en="Only for {hours} hours."')
    return language, text


def _deployed(connection: Connection, name: str) -> "Deployment | None":
    from p2pledger.client.contracts import fetch_deployment

    return connection.ask(connection.organisation().account, lambda ledger: fetch_deployment(ledger, name))


def _propose(connection: Connection, name: str, change: "Change") -> None:
    from p2pledger.cli.contracts.display import with_advice
    from p2pledger.client import contracts
    from p2pledger.execution.governance import ProposalMade
    from p2pledger.health.deployed.proposals import ContractPropose
    from p2pledger.wallet.consents import events_of

    account = connection.organisation().account
    with with_advice(_PROPOSE_ADVICE):
        receipt = connection.ask(account, lambda ledger: contracts.propose(ledger, name, change))
    number = next(event.number for event in events_of(receipt.executed) if isinstance(event, ProposalMade))
    digest = ContractPropose(name, change).digest
    connection.session.show({"proposal": number, "hash": digest, "adopted": _is_adopted(receipt)})
    if not _is_adopted(receipt):
        say(f"next: the other members read it with 'contract review {number}', and vote with 'contract agree'")


def _is_adopted(receipt: "Receipt") -> bool:
    from p2pledger.health.deployed.changes import ContractChanged
    from p2pledger.wallet.consents import events_of

    return any(isinstance(event, ContractChanged) for event in events_of(receipt.executed))
