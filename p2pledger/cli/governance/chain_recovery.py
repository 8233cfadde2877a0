"""`p2pledger chain recover`: found a new chain after a quorum is lost, by exchanging files as for a genesis."""

from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import FILE
from p2pledger.cli.common.exit_statuses import FAILURE
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.client.plurals import counted
from p2pledger.client.time_display import moment
from p2pledger.home.paths import exists
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.key_values import parse_pairs

if TYPE_CHECKING:
    from p2pledger.chain.continuation import Continuation, NextGenesis
    from p2pledger.chain.genesis import SignedCard
    from p2pledger.chain.validators import ValidatorSet
    from p2pledger.consensus.messages import Certificate
    from p2pledger.health.chain_recovery import UnreadableRecords
    from p2pledger.node.chain_recovery.closing_statement import ClosingStatementFile
    from p2pledger.primitives.ids import ChainId

PROOF_BYTES_MAX = 256 * 1024 * 1024
"""The size limit for a proof file. It is large, because a proof can be a long exported access log."""
_INHERITANCE = click.option(
    "--inheritance",
    "file",
    type=FILE,
    default="inheritance",
    show_default=True,
    help="The state handover file, which holds the old chain's final state.",
)


@click.group(cls=CommandGroup)
def recover() -> None:
    """Continue on a new chain after the quorum is permanently lost.

    Each surviving member runs 'close' and 'card'. One of them runs 'assemble'. Every member of the new chain runs
    'sign', and 'genesis combine' joins the signatures. During the waiting period anyone can challenge the result with
    'check'. On the start date, every member runs 'install'.
    """


@recover.command("close")
@click.option(
    "--to",
    "target",
    type=FILE,
    default="closing.json",
    show_default=True,
    help="Write the closing statement to this file.",
)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@with_session
def close(session: CommandContext, target: Path, yes: bool) -> None:
    """Permanently stop this validator from voting on the old chain.

    Write a signed closing statement for the other members. Stop the node first. This cannot be undone.
    """
    from p2pledger.home.files import write_new
    from p2pledger.node.chain_recovery.closing_statement import close as close_home
    from p2pledger.node.chain_recovery.closing_statement import closing_to_json

    home = session.load_home()
    if exists(target):
        raise InvalidInput(f"{target} already exists and will not be overwritten")
    say(
        f"the node of {home.card.name!r} will never run on chain {home.founding.chain.hex()} again. This cannot be "
        "undone"
    )
    if not yes and not click.confirm("Are so many members permanently lost that no quorum is left?", err=True):
        raise InvalidInput("cancelled; nothing was closed")
    paper = close_home(home)
    write_new(target, closing_to_json(paper).encode())
    session.show({"member": paper.member, "chain": paper.chain, "highest block": paper.closing.claim.height})
    say(
        f"written to {target}. Next: all members that have closed send their statements to one of them, who runs "
        "'chain recover assemble'"
    )


@recover.command("card")
@click.option(
    "--to", "target", type=FILE, default="card.json", show_default=True, help="Write the member card to this file."
)
@with_session
def card(session: CommandContext, target: Path) -> None:
    """Write this organisation's member card for the new chain, with its current keys.

    A new member gets its member card from 'node init' instead.
    """
    from p2pledger.home.files import write_new
    from p2pledger.node.chain_recovery.new_chain import member_card
    from p2pledger.node.genesis.ceremony import card_to_json

    home = session.load_home()
    if home.config.store.url and not home.founding.application:
        from p2pledger.custodian.two_machines.account_key import current_account

        current_account(home)  # This saves a key that another machine has rotated.
    signed = member_card(home)
    write_new(target, card_to_json(signed).encode())
    session.show({"member": signed.card.name, "account": signed.card.account})


@recover.command("assemble")
@click.argument("papers", nargs=-1, required=True, type=FILE)
@click.option("--name", required=True, help="Public name of the consortium.")
@click.option(
    "--days",
    type=click.IntRange(8, 365),
    default=14,
    show_default=True,
    help="Number of days until the new chain starts.",
)
@click.option(
    "--param", "parameters", multiple=True, metavar="KEY=VALUE", help="A chain parameter to change. Can be repeated."
)
@click.option(
    "--to",
    "target",
    type=FILE,
    default="genesis.unsigned",
    show_default=True,
    help="Write the unsigned genesis to this file.",
)
@_INHERITANCE
@with_session
def assemble(
    session: CommandContext,
    papers: tuple[Path, ...],
    name: str,
    days: int,
    parameters: tuple[str, ...],
    target: Path,
    file: Path,
) -> None:
    """Create the unsigned genesis of the new chain.

    PAPERS are all the closing statements, the member cards of everyone on the new chain, and any proofs that voided an
    earlier attempt. Run this in the home of a member that closed with the highest block.
    """
    from p2pledger.cli.common.clock import machine_ms
    from p2pledger.home.files import write_new
    from p2pledger.node.chain_recovery.new_chain import prepare, unreadable_records_in
    from p2pledger.primitives.codec import encode

    home = session.load_home()
    closings, cards, shown = _read_by_kind(papers, home.founding.chain)
    begins_ms = machine_ms() + days * DAY_MS
    prepared = prepare(home, closings, cards, name, begins_ms, parse_pairs(parameters), shown)
    prepared.write_inheritance(file)
    write_new(target, encode(prepared.genesis))
    _show(session, prepared.genesis, None if home.founding.application else unreadable_records_in(prepared.end.rows))
    _warn_of_missing_lines(prepared.end.missing_lines)
    say(
        f"written to {target} and {file}. Next: send both files to each member of the new chain, who runs 'chain "
        "recover sign'"
    )


def _warn_of_missing_lines(count: int) -> None:
    if count:
        say(
            f"warning: the state handover file lacks {count} log lines, so the new chain could not show those logs. "
            "Assemble it in a home that has them, if there is one"
        )


@recover.command("sign")
@click.argument("genesis", type=FILE)
@_INHERITANCE
@click.option("--to", "target", type=FILE, help="Also write the signature to this file.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@with_session
def sign(session: CommandContext, genesis: Path, file: Path, target: Path | None, yes: bool) -> None:
    """Check the old chain, show what would be lost, and sign the new GENESIS.

    If this home has the old chain, the command first executes it to its last block. Afterwards, join all members'
    signatures with 'genesis combine' and publish the result.
    """
    from p2pledger.cli.common.clock import machine_ms
    from p2pledger.home.files import write_new
    from p2pledger.node.chain_recovery import state_handover
    from p2pledger.node.chain_recovery.new_chain import rules_for, unreadable_records_in
    from p2pledger.node.chain_recovery.new_chain import sign as sign_refounding
    from p2pledger.node.genesis.ceremony import signature_to_json

    made = read_next(genesis)
    _, rows = state_handover.read(file, made.continues.chain)
    signature = sign_refounding(session.home, made, file, machine_ms(), session.organisation_keys)
    unreadable = None if made.application_name else unreadable_records_in(rows)
    for line in signing_notes(made, unreadable, exists(session.layout().genesis)):
        say(line)
    lines = state_handover.read_lines(file, rules_for(made, session.layout()), made, rows)
    _warn_of_missing_lines(0 if lines is None else lines.missing)
    if not yes and not click.confirm("Sign the new genesis?", err=True):
        raise InvalidInput("cancelled; nothing was signed")
    text = signature_to_json(signature, next(card.name for card in made.cards if card.account == signature.account))
    if target is not None:
        write_new(target, text.encode())
    click.echo(text, nl=False)


@recover.command("show")
@click.argument("genesis", type=FILE)
@with_session
def show(session: CommandContext, genesis: Path) -> None:
    """Show which members have signed closing statements, which have not, and which found the new chain."""
    _show(session, read_next(genesis), None)


@recover.command("install")
@click.argument("genesis", type=FILE)
@_INHERITANCE
@with_session
def install(session: CommandContext, genesis: Path, file: Path) -> None:
    """Install the signed GENESIS in this home, on the day that the new chain starts.

    The home keeps its data from the old chain alongside the new one.
    """
    from p2pledger.chain.continuation import SignedNextGenesis
    from p2pledger.chain.genesis import GENESIS_BYTES_MAX, parse_genesis
    from p2pledger.cli.common.clock import machine_ms
    from p2pledger.home.files import read_bounded
    from p2pledger.node.chain_recovery.new_chain import install as install_refounding

    signed = parse_genesis(read_bounded(genesis, GENESIS_BYTES_MAX))
    if not isinstance(signed, SignedNextGenesis):
        raise InvalidInput(f"{genesis} does not continue another chain. Install it with 'genesis install'")
    founding = install_refounding(session.home, signed, file, machine_ms(), session.organisation_keys)
    session.show({"chain": founding.chain, "first block": founding.header.height + 1})
    say("installed. Next: in config.toml, remove lost members from p2p.peers and add new ones. Then start the node")


@recover.command("check")
@click.argument("genesis", type=FILE)
@click.argument("proofs", nargs=-1, required=True, type=FILE)
@with_session
def check(session: CommandContext, genesis: Path, proofs: tuple[Path, ...]) -> None:
    """Check whether PROOFS show that the old chain went further than GENESIS says.

    If so, the genesis is void and must be assembled again, and the command exits with status 1. A proof is an exported
    access log, one line of a log, or the closing statement of a member that was thought to be lost.
    """
    from p2pledger.consensus.chain_recovery import rival_tip

    continued = read_next(genesis).continues
    names = {member.organisation: member.name for member in continued.members}
    theirs = {seat.id: names[seat.organisation] for seat in continued.last_set.members}
    rivals = []
    for proof in proofs:
        rival = rival_tip(continued, *_certified_in(proof, continued))
        if rival is not None:
            rivals.append(
                {"proof": proof, "block": rival.height, "lied": [theirs.get(one, one) for one in rival.liars]}
            )
    session.show({"last block": continued.tip.height, "void": bool(rivals), "rivals": rivals})
    if rivals:
        say("this genesis is void. Run 'chain recover assemble' again, and include the proof in its input files")
        click.get_current_context().exit(FAILURE)


def _certified_in(path: Path, continued: "Continuation") -> "tuple[Certificate, ValidatorSet]":
    """Return the commit certificate in a closing statement or export, and the validator set that had to sign it."""
    from p2pledger.client.export import commit_in
    from p2pledger.consensus.chain_recovery import voters_of
    from p2pledger.home.files import read_text
    from p2pledger.node.chain_recovery.closing_statement import FORMAT, closing_from_json

    text = read_text(path, PROOF_BYTES_MAX)
    if FORMAT not in text[:200]:
        return commit_in(text.encode(), continued.chain)
    certificate = closing_from_json(text, str(path)).certificate
    return certificate, voters_of(continued, certificate.epoch)


def read_next(path: Path) -> "NextGenesis":
    """Read the signed or unsigned genesis of a recovered chain. Raise InvalidInput for any other file."""
    from p2pledger.chain.continuation import NextGenesis
    from p2pledger.cli.governance.genesis_options import read_any

    made, _ = read_any(path)
    if not isinstance(made, NextGenesis):
        raise InvalidInput(f"{path} does not continue another chain")
    made.check()
    return made


def _read_by_kind(
    papers: tuple[Path, ...], chain: "ChainId"
) -> "tuple[list[ClosingStatementFile], list[SignedCard], list[Certificate]]":
    from p2pledger.client.export import commit_in
    from p2pledger.home.files import read_text
    from p2pledger.node.chain_recovery.closing_statement import FORMAT, closing_from_json
    from p2pledger.node.genesis.ceremony import CARD_FORMAT, card_from_json

    closings, cards, shown = [], [], []
    for path in papers:
        text = read_text(path, PROOF_BYTES_MAX)
        if FORMAT in text[:200]:
            closings.append(closing_from_json(text, str(path)))
        elif CARD_FORMAT in text[:200]:
            cards.append(card_from_json(text, str(path)))
        else:
            shown.append(commit_in(text.encode(), chain)[0])
    return closings, cards, shown


def _show(session: CommandContext, made: "NextGenesis", shut: "UnreadableRecords | None") -> None:
    continued = made.continues
    session.show(
        {
            "consortium": made.name,
            "chain": made.chain,
            "old chain": continued.chain,
            "last block": continued.tip.height,
            "closed by": [member.name for member in continued.closed],
            "missing": [member.name for member in continued.missing],
            "new members": [card.name for card in made.cards],
            "begins": moment(made.created_ms),
            **({} if shut is None else _lost(shut)),
        }
    )


def _lost(shut: "UnreadableRecords") -> dict[str, Any]:
    return {"records shut": shut.records, "in batches": shut.batches, "joint keys lost": shut.joint_keys}


def signing_notes(made: "NextGenesis", shut: "UnreadableRecords | None", has_executed: bool) -> list[str]:
    """Return the notes to show a member before it signs the genesis of a recovered chain.

    `has_executed` is true if the member has the old chain's ledger.
    """
    continued = made.continues
    return [
        f"the old chain ended with block {continued.tip.height}; "
        + (
            "this member's own execution agrees" if has_executed else "the members that have closed vouch for its state"
        ),
        f"missing: {', '.join(member.name for member in continued.missing) or 'nobody'}",
        f"the new chain runs the application {made.application_name!r}"
        if shut is None
        else f"{counted(shut.records, 'record')} in {counted(shut.batches, 'batch', 'batches')} and "
        f"{counted(shut.joint_keys, 'threshold key')} lose their last key shares. No reader can decrypt these records "
        "until their custodians run 'record reseal --all'",
        f"the new chain starts at {moment(made.created_ms)}, unless somebody proves that the old chain has a later "
        "block",
    ]
