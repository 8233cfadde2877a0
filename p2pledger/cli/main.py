"""The command line: one module for each noun, loaded only when it is called, and the one place where errors become
exit statuses.
"""

import os
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from importlib import import_module
from io import TextIOWrapper

import click
from click.shell_completion import CompletionItem

from p2pledger.cli.common.exit_statuses import (
    BAD_CONFIG,
    FAILURE,
    INTERRUPTED,
    NOT_FOUND,
    OK,
    REFUSED,
    TRY_LATER,
    UNPROVEN,
    UNREACHABLE,
    USAGE,
)
from p2pledger.cli.common.output import FORMS, HOME, ORGANISATION_KEYS, CommandContext
from p2pledger.cli.common.values import Instant
from p2pledger.primitives.errors import (
    Code,
    ConfigError,
    InvalidInput,
    P2PLedgerError,
    ProofError,
    Refused,
    Rejected,
    Unavailable,
    Unreachable,
    UnusableStore,
)


@dataclass(frozen=True, slots=True)
class Noun:
    """A word after `p2pledger`: where its command is and what it is for."""

    target: str
    help: str


NOUNS = {
    "demo": Noun("p2pledger.cli.demo:demo", "Run a four-member network here and watch it work."),
    "consortium": Noun(
        "p2pledger.cli.governance.consortium:consortium", "Make all homes of a consortium, for demonstrations."
    ),
    "member": Noun(
        "p2pledger.cli.governance.member:member", "Make a member's home and card; suspend and resume members."
    ),
    "observer": Noun("p2pledger.cli.node.observer:observer", "Make a node that follows the chain without a vote."),
    "members": Noun(
        "p2pledger.cli.governance.members:members", "Show who has a seat; propose members, parameters and rules."
    ),
    "proposals": Noun("p2pledger.cli.governance.proposals:proposals", "Show what the members are to decide, and vote."),
    "genesis": Noun(
        "p2pledger.cli.governance.genesis:genesis", "Assemble, sign, combine, show and install the genesis."
    ),
    "refound": Noun(
        "p2pledger.cli.governance.chain_recovery:refound", "Go on in a new chain after too many members were lost."
    ),
    "upgrade": Noun("p2pledger.cli.governance.upgrade:upgrade", "Show whose node is ready for the next rules."),
    "rules": Noun("p2pledger.cli.governance.rules:rules", "Take a chain of release 0.1.0 to the next rules."),
    "start": Noun("p2pledger.cli.node.start:start", "Run this member's node."),
    "signer": Noun("p2pledger.cli.node.signer:signer", "Sign votes for several copies of this member's node."),
    "reload": Noun("p2pledger.cli.node.reload:reload", "Have the running node take over its settings."),
    "resync": Noun("p2pledger.cli.node.resync:resync", "Execute a stopped node's ledger again, and lift its halt."),
    "status": Noun("p2pledger.cli.node.status:status", "Show where a node and its consortium are, and what is wrong."),
    "top": Noun("p2pledger.cli.node.top:top", "Show all members' nodes and what is wrong, live."),
    "doctor": Noun("p2pledger.cli.node.doctor:doctor", "Say why the chain does not move, and what to do."),
    "wallet": Noun(
        "p2pledger.cli.identities.wallet:wallet", "Make, back up, restore, rotate and read a person's wallet."
    ),
    "identity": Noun("p2pledger.cli.identities.identity:identity", "Register people and their roles."),
    "people": Noun(
        "p2pledger.cli.identities.patient_identifiers:people",
        "Tell the house's gateways which identifiers patients have.",
    ),
    "keys": Noun("p2pledger.cli.node.keys:keys", "Show, back up, restore and check the keys of a home."),
    "guardian": Noun(
        "p2pledger.cli.identities.guardian:guardian", "Name guardians, guard somebody, freeze a stolen key."
    ),
    "recovery": Noun("p2pledger.cli.identities.recovery:recovery", "Replace a lost wallet, or veto that."),
    "tx": Noun("p2pledger.cli.governance.tx:tx", "Submit transactions and follow their receipts."),
    "block": Noun("p2pledger.cli.governance.block:block", "Show committed blocks."),
    "record": Noun("p2pledger.cli.records.record:record", "Seal, commit and open health records."),
    "vault": Noun("p2pledger.cli.records.vault:vault", "Serve, copy, audit and repair the vault of sealed records."),
    "medicine": Noun(
        "p2pledger.cli.applications.medicine:medicine", "Make, ship, check, dispense and recall medicines."
    ),
    "trial": Noun(
        "p2pledger.cli.applications.trial:trial", "Register studies, commit to their data, verify their reports."
    ),
    "vitals": Noun(
        "p2pledger.cli.applications.vitals:vitals", "Take in vital signs, fix them on the chain, prove samples."
    ),
    "pages": Noun("p2pledger.cli.services.portal:pages", "Web pages for patients, privacy officers and operators."),
    "staff": Noun("p2pledger.cli.services.staff:staff", "Serve the consoles of practitioners, officers and operators."),
    "usage": Noun("p2pledger.cli.governance.usage:usage", "Count what each organisation has used in a month."),
    "gateway": Noun("p2pledger.cli.services.gateway:gateway", "Serve FHIR R4 in front of a hospital's own server."),
    "consent": Noun("p2pledger.cli.consents.consent:consent", "Grant, revoke and list consents."),
    "access": Noun("p2pledger.cli.access_log.access:access", "Ask for access to records."),
    "emergency": Noun(
        "p2pledger.cli.access_log.emergency:emergency", "Open summaries without the ledger, and log them afterwards."
    ),
    "audit": Noun("p2pledger.cli.access_log.audit:audit", "Show and export who accessed what, why and when."),
    "watch": Noun("p2pledger.cli.access_log.watch:watch", "Print events about patients' data as they happen."),
    "sharing": Noun(
        "p2pledger.cli.governance.threshold_key:sharing", "Show and renew the joint key that records are sealed to."
    ),
    "verify": Noun("p2pledger.cli.access_log.verify:verify", "Check proofs offline, with nothing but the genesis."),
    "prune": Noun(
        "p2pledger.cli.governance.prune:prune", "Draft the removal of old operations, for a majority to sign."
    ),
    "snapshot": Noun("p2pledger.cli.node.snapshot:snapshot", "Copy the state of a stopped node to another one."),
    "archive": Noun("p2pledger.cli.node.archive:archive", "Check, read and take back old blocks that nodes let go."),
    "erase": Noun(
        "p2pledger.cli.records.erase:erase", "Request, decide, carry out and certify the erasure of records."
    ),
    "backup": Noun("p2pledger.cli.records.backup:backup", "Back up the vault, and the home of a running node."),
    "compact": Noun("p2pledger.cli.node.compact:compact", "Free disk space in a stopped node's stores."),
    "sizes": Noun("p2pledger.cli.node.sizes:sizes", "Show what takes how much disk in a home."),
    "sim": Noun("p2pledger.cli.sim:sim", "Run simulated consortia through faults and liars."),
    "explain": Noun("p2pledger.cli.explain:explain", "Look up a refusal code or an exit status."),
    "version": Noun("p2pledger.cli.version:version", "Show the versions of this program."),
    "completion": Noun("p2pledger.cli.completion:completion", "Print a completion script for your shell."),
}


class LazyGroup(click.Group):
    """A group that knows its commands by name and help, and imports one only to run it."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(NOUNS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        noun = NOUNS.get(cmd_name)
        if noun is None:
            return None
        module, _, attribute = noun.target.partition(":")
        command = getattr(import_module(module), attribute)
        assert isinstance(command, click.Command)
        return command

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        nouns = [CompletionItem(name, help=noun.help) for name, noun in NOUNS.items() if name.startswith(incomplete)]
        return [*nouns, *click.Command.shell_complete(self, ctx, incomplete)]

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        with formatter.section("Commands"):
            formatter.write_dl([(name, noun.help) for name, noun in NOUNS.items()])


@click.group(cls=LazyGroup, context_settings={"help_option_names": ["-h", "--help"]})
@HOME
@ORGANISATION_KEYS
@click.option("--output", "form", type=click.Choice(FORMS), default="table", help="Form of the data on stdout.")
@click.option(
    "--ledger-time",
    "ledger_ms",
    type=Instant(),
    default=0,
    metavar="TIME",
    envvar="P2PLEDGER_LEDGER_TIME",
    help="Date by the ledger's time, as 'status' shows it, where this clock is behind it.",
)
@click.pass_context
def root(
    context: click.Context, home_flag: str | None, organisation_keys_flag: str | None, form: str, ledger_ms: int
) -> None:
    """A Byzantine-fault-tolerant ledger for healthcare consortia.

    Data goes to stdout, messages to stderr. Exit statuses: 0 ok, 1 failure, 2 usage or invalid input, 3 node
    unreachable, 4 refused by the ledger, 5 proof did not verify, 6 not found, 75 try later, 78 bad configuration.
    """
    context.obj = CommandContext(home_flag, form, organisation_keys_flag, ledger_ms)


def exit_status(error: BaseException) -> int:
    """The exit status that says what happened; the first matching row wins, so subclasses stand above."""
    match error:
        case click.exceptions.Exit():
            return error.exit_code
        case click.UsageError():
            return USAGE
        case KeyboardInterrupt() | click.Abort():
            return INTERRUPTED
        case Refused() | Rejected():
            return {Code.E_NOT_FOUND: NOT_FOUND, Code.E_BUSY: TRY_LATER}.get(error.code, REFUSED)
        case InvalidInput():
            return USAGE
        case ConfigError() | UnusableStore():
            return BAD_CONFIG
        case Unreachable():
            return UNREACHABLE
        case Unavailable():
            return TRY_LATER
        case ProofError():
            return UNPROVEN
        case _:
            return FAILURE


def main(arguments: Sequence[str] | None = None) -> None:
    """Run a command and end the process with its exit status."""
    if not __debug__:
        click.echo("p2pledger: assertions guard agreement; run without python -O and PYTHONOPTIMIZE", err=True)
        sys.exit(BAD_CONFIG)
    for stream in (sys.stdout, sys.stderr):
        _write_any_letter(stream)
    try:
        status = root.main(args=arguments, prog_name="p2pledger", standalone_mode=False)
        sys.stdout.flush()
    except BrokenPipeError:
        # The reader of our output left. Python would complain again when it flushes at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        sys.exit(FAILURE)
    except (click.ClickException, click.Abort, P2PLedgerError, KeyboardInterrupt, ModuleNotFoundError) as error:
        sys.exit(_report(error))
    except BaseExceptionGroup as group:
        known = _first_known(group)
        if known is None:
            raise
        sys.exit(_report(known))
    sys.exit(status if isinstance(status, int) else OK)


def _write_any_letter(stream: object) -> None:
    """UTF-8 in files and pipes, whatever the locale; on a terminal what it can show, and the rest as escapes."""
    if isinstance(stream, TextIOWrapper):
        stream.reconfigure(errors="backslashreplace") if stream.isatty() else stream.reconfigure(encoding="utf-8")


def _report(error: BaseException) -> int:
    """Say on stderr what is wrong, and in a second line what to do about a code."""
    match error:
        case click.ClickException():
            error.show()
        case KeyboardInterrupt() | click.Abort():
            click.echo("interrupted", err=True)
        case Refused():
            click.echo(f"refused: {error}\n{error.code.advice}", err=True)
        case Rejected():
            click.echo(f"error: {error}\n{error.code.advice}", err=True)
        case _:
            click.echo(f"error: {error}", err=True)
    return exit_status(error)


def _first_known(group: BaseExceptionGroup[BaseException]) -> BaseException | None:
    """The first error of ours inside a nursery's group, however deep."""
    for error in group.exceptions:
        found = _first_known(error) if isinstance(error, BaseExceptionGroup) else error
        if isinstance(found, P2PLedgerError | KeyboardInterrupt):
            return found
    return None
