"""`p2pledger chain recover`: the way back after a lost quorum, by papers as the genesis was founded."""

from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import FILE
from p2pledger.cli.common.exit_statuses import FAILURE
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.client.plurals import counted
from p2pledger.client.time_display import moment
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from p2pledger.chain.continuation import Continuation, NextGenesis
    from p2pledger.chain.genesis import SignedCard
    from p2pledger.chain.validators import ValidatorSet
    from p2pledger.consensus.messages import Certificate
    from p2pledger.health.chain_recovery import Shut
    from p2pledger.node.chain_recovery.closing_statement import ClosingPaper
    from p2pledger.primitives.ids import ChainId

PROOF_BYTES_MAX = 256 * 1024 * 1024
"""An exported log may be long."""
_INHERITANCE = click.option(
    "--inheritance", "file", type=FILE, default="inheritance", show_default=True, help="The old chain's last state."
)


@click.group(cls=CommandGroup)
def recover() -> None:
    """Found a chain that goes on from one whose quorum is lost for good."""


@recover.command("close")
@click.option("--to", "target", type=FILE, default="closing.json", show_default=True)
@click.option("--yes", is_flag=True, help="Do not ask.")
@with_session
def close(session: CommandContext, target: Path, yes: bool) -> None:
    """Close this stopped member's part in the old chain for good, and write its last words for the others."""
    from p2pledger.node.chain_recovery.closing_statement import close as close_home
    from p2pledger.node.chain_recovery.closing_statement import closing_to_json
    from p2pledger.node.home.home import write_new

    home = session.load_home()
    if target.exists():
        raise InvalidInput(f"{target} already exists and is not overwritten")
    say(
        f"the node of {home.card.name!r} will never run again on chain {home.founding.chain.hex()}. Nothing undoes that"
    )
    if not yes and not click.confirm("Are so many members lost for good that no quorum is left?", err=True):
        raise InvalidInput("nothing was closed")
    paper = close_home(home)
    write_new(target, closing_to_json(paper).encode())
    session.show({"member": paper.member, "chain": paper.chain, "highest block": paper.closing.claim.height})
    say(
        f"written to {target}. Next: all who have closed give these papers to one of them, for 'chain recover assemble'"
    )


@recover.command("card")
@click.option("--to", "target", type=FILE, default="card.json", show_default=True)
@with_session
def card(session: CommandContext, target: Path) -> None:
    """Write this member's card for the new chain, with its present keys. New members have theirs from 'node init'."""
    from p2pledger.node.chain_recovery.new_chain import member_card
    from p2pledger.node.genesis.ceremony import card_to_json
    from p2pledger.node.home.home import write_new

    signed = member_card(session.load_home())
    write_new(target, card_to_json(signed).encode())
    session.show({"member": signed.card.name, "account": signed.card.account})


@recover.command("assemble")
@click.argument("papers", nargs=-1, required=True, type=FILE)
@click.option("--name", required=True, help="Public name of the consortium.")
@click.option("--days", type=click.IntRange(8, 365), default=14, show_default=True, help="The new chain begins then.")
@click.option("--param", "parameters", multiple=True, metavar="KEY=VALUE", help="A parameter that is to change.")
@click.option("--to", "target", type=FILE, default="genesis.unsigned", show_default=True)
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
    """Make the unsigned genesis from PAPERS: all closings, the cards of all new members, and what showed one void.

    Run it in the home of a member that has closed with the highest block.
    """
    from p2pledger.cli.common.clock import machine_ms
    from p2pledger.cli.governance.genesis_options import parse_pairs
    from p2pledger.node.chain_recovery.new_chain import prepare, shut_in
    from p2pledger.node.home.home import write_new
    from p2pledger.primitives.codec import encode

    home = session.load_home()
    closings, cards, shown = _sorted(papers, home.founding.chain)
    begins_ms = machine_ms() + days * 86_400_000
    prepared = prepare(home, closings, cards, name, begins_ms, parse_pairs(parameters), shown)
    prepared.write_inheritance(file)
    write_new(target, encode(prepared.genesis))
    _show(session, prepared.genesis, shut_in(prepared.end.rows))
    say(f"written to {target} and {file}. Next: each new member gets both and runs 'chain recover sign'")


@recover.command("sign")
@click.argument("genesis", type=FILE)
@_INHERITANCE
@click.option("--to", "target", type=FILE, help="Also write the signature here.")
@click.option("--yes", is_flag=True, help="Do not ask.")
@with_session
def sign(session: CommandContext, genesis: Path, file: Path, target: Path | None, yes: bool) -> None:
    """Execute the old chain to its end, show what would be lost, and sign the new GENESIS.

    'genesis combine' joins the signatures of all new members. Then publish the result.
    """
    from p2pledger.cli.common.clock import machine_ms
    from p2pledger.node.chain_recovery import state_handover
    from p2pledger.node.chain_recovery.new_chain import shut_in
    from p2pledger.node.chain_recovery.new_chain import sign as sign_refounding
    from p2pledger.node.genesis.ceremony import signature_to_json
    from p2pledger.node.home.home import write_new

    made = read_next(genesis)
    _, rows = state_handover.read(file, made.continues.chain)
    signature = sign_refounding(session.home, made, file, machine_ms(), session.organisation_keys)
    for line in lines_about(made, shut_in(rows), session.layout().genesis.exists()):
        say(line)
    if not yes and not click.confirm("Sign it?", err=True):
        raise InvalidInput("nothing was signed")
    text = signature_to_json(signature, next(card.name for card in made.cards if card.account == signature.account))
    if target is not None:
        write_new(target, text.encode())
    click.echo(text, nl=False)


@recover.command("show")
@click.argument("genesis", type=FILE)
@with_session
def show(session: CommandContext, genesis: Path) -> None:
    """Show who has closed the old chain, who is missing, and who founds the new one."""
    _show(session, read_next(genesis), None)


@recover.command("install")
@click.argument("genesis", type=FILE)
@_INHERITANCE
@with_session
def install(session: CommandContext, genesis: Path, file: Path) -> None:
    """Install the signed GENESIS into this home on the day when the new chain begins.

    What the home had of the old chain stays beside it.
    """
    from p2pledger.chain.continuation import SignedNextGenesis
    from p2pledger.chain.genesis import GENESIS_BYTES_MAX, parse_genesis
    from p2pledger.cli.common.clock import machine_ms
    from p2pledger.node.chain_recovery.new_chain import install as install_refounding
    from p2pledger.node.home.home import read_bounded

    signed = parse_genesis(read_bounded(genesis, GENESIS_BYTES_MAX))
    if not isinstance(signed, SignedNextGenesis):
        raise InvalidInput(f"{genesis} goes on from no other chain: 'genesis install' takes it")
    founding = install_refounding(session.home, signed, file, machine_ms(), session.organisation_keys)
    session.show({"chain": founding.chain, "first block": founding.header.height + 1})
    say("installed. Remove lost members from p2p.peers in config.toml, add new ones, and start the node")


@recover.command("check")
@click.argument("genesis", type=FILE)
@click.argument("proofs", nargs=-1, required=True, type=FILE)
@with_session
def check(session: CommandContext, genesis: Path, proofs: tuple[Path, ...]) -> None:
    """Look whether PROOFS show that the old chain went further: then GENESIS is void, and is to be made again.

    A proof is an exported access log, a line of one, or the closing of a member that was thought to be lost. Status 1:
    void.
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
        say("this genesis is void: make it again with 'chain recover assemble', and add the proof to its papers")
        click.get_current_context().exit(FAILURE)


def _certified_in(path: Path, continued: "Continuation") -> "tuple[Certificate, ValidatorSet]":
    """What a closing or an export shows of the old chain, and who had to sign that; raises InvalidInput, ProofError."""
    from p2pledger.client.export import commit_in
    from p2pledger.consensus.chain_recovery import voters_of
    from p2pledger.node.chain_recovery.closing_statement import FORMAT, closing_from_json
    from p2pledger.node.home.home import read_text

    text = read_text(path, PROOF_BYTES_MAX)
    if FORMAT not in text[:200]:
        return commit_in(text.encode(), continued.chain)
    certificate = closing_from_json(text, str(path)).certificate
    return certificate, voters_of(continued, certificate.epoch)


def read_next(path: Path) -> "NextGenesis":
    """A genesis that goes on from another chain, signed or not; raises InvalidInput."""
    from p2pledger.chain.continuation import NextGenesis
    from p2pledger.cli.governance.genesis import read_any

    made, _ = read_any(path)
    if not isinstance(made, NextGenesis):
        raise InvalidInput(f"{path} goes on from no other chain")
    made.check()
    return made


def _sorted(
    papers: tuple[Path, ...], chain: "ChainId"
) -> "tuple[list[ClosingPaper], list[SignedCard], list[Certificate]]":
    from p2pledger.client.export import commit_in
    from p2pledger.node.chain_recovery.closing_statement import FORMAT, closing_from_json
    from p2pledger.node.genesis.ceremony import CARD_FORMAT, card_from_json
    from p2pledger.node.home.home import read_text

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


def _show(session: CommandContext, made: "NextGenesis", shut: "Shut | None") -> None:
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


def _lost(shut: "Shut") -> dict[str, Any]:
    return {"records shut": shut.records, "in batches": shut.batches, "joint keys lost": shut.joint_keys}


def lines_about(made: "NextGenesis", shut: "Shut", has_executed: bool) -> list[str]:
    """What everybody should know before signing; `has_executed`: the old ledger is in this home."""
    continued = made.continues
    return [
        f"the old chain has ended with block {continued.tip.height}; "
        + ("this member's own execution agrees" if has_executed else "those who have closed vouch for its state"),
        f"missing: {', '.join(member.name for member in continued.missing) or 'nobody'}",
        f"{counted(shut.records, 'record')} in {counted(shut.batches, 'batch', 'batches')} "
        f"and {counted(shut.joint_keys, 'joint key')} lose their last shares: "
        "they open for nobody until their custodians run 'record reseal --all'",
        f"it begins at {moment(made.created_ms)}, unless somebody shows a later block of the old chain",
    ]
