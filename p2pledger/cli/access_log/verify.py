"""`p2pledger verify`: an exported access log, checked offline with nothing but the genesis."""

import re
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.client.time_display import moment
from p2pledger.primitives.errors import ConfigError

if TYPE_CHECKING:
    from p2pledger.chain.epoch_config import Charters
    from p2pledger.health.access.log import LogLine
    from p2pledger.primitives.ids import ChainId

_FILE_BYTES_MAX = 512 * 1024 * 1024


@click.command()
@click.argument("file", type=FILE)
@click.option(
    "--genesis",
    metavar="HASH|FILE",
    envvar="P2PLEDGER_GENESIS",
    help="The chain id, or the signed genesis. [default: the home's]",
)
@with_session
def verify(session: CommandContext, file: Path, genesis: str | None) -> None:
    """Check FILE offline and show what it proves. Status 5 names the step that fails."""
    from p2pledger.audit.extracts import COLUMNS, is_extract, verify_extract
    from p2pledger.client.export import chain_in, is_line, verify_export, verify_line
    from p2pledger.node.home.home import read_text

    chain, known = _trusted(session, genesis)
    data = read_text(file, _FILE_BYTES_MAX).encode()
    if is_extract(data):
        extract = verify_extract(data, chain, known)
        session.show_all(extract.lines, COLUMNS)
        say(f"verified: this is what chain {chain.hex()} says of {extract.about}")
        return
    before = None if known is None else _chain_before(known)
    if before is not None and chain_in(data) == before:
        chain, known = before, None
        say("this is of the chain before, whose end the genesis names")
    if is_line(data):
        _say_line(session, verify_line(data, chain, known), chain)
        return
    log = verify_export(data, chain, known)
    allowed = sum(line.decision == 0 for line in log.lines)
    session.show(
        {
            "verified": True,
            "chain": chain,
            "pid": log.pid,
            "height": log.height,
            "proven": moment(log.proven_ms),
            "lines": len(log.lines),
            "allowed": allowed,
            "denied": len(log.lines) - allowed,
        }
    )
    say(f"these are all decisions about this patient's records up to height {log.height}. None is missing or changed")


def _say_line(session: CommandContext, line: "LogLine", chain: "ChainId") -> None:
    from p2pledger.audit import words

    session.show(
        {
            "verified": True,
            "chain": chain,
            "pid": line.pid,
            "line": line.sequence,
            "when": moment(line.time_ms),
            "organisation": line.organisation,
            "purpose": words.purpose(line.purpose),
            "decision": words.decision(line.decision),
        }
    )
    say(f"this is line {line.sequence} of the patient's access log. It says nothing about other lines")


def _chain_before(known: "Charters") -> "ChainId | None":
    """From which this one goes on after a lost quorum: all its members have signed the old one's id."""
    from p2pledger.chain.continuation import NextGenesis

    genesis = known.founding.genesis
    return genesis.continues.chain if isinstance(genesis, NextGenesis) else None


def _trusted(session: CommandContext, genesis: str | None) -> "tuple[ChainId, Charters | None]":
    """What the verifier trusts, and which members a home knows; raises ConfigError where nothing says it."""
    from p2pledger.cli.common.connection import Connection
    from p2pledger.primitives.ids import ChainId

    if genesis is not None and re.fullmatch(r"[0-9a-fA-F]{64}", genesis):
        return ChainId(bytes.fromhex(genesis)), None
    if genesis is None and not session.home.is_dir():
        raise ConfigError("--genesis HASH is needed to verify the file")
    charters = Connection(session, None if genesis is None else Path(genesis), (), None, None).epochs().charters
    return charters.chain, charters
