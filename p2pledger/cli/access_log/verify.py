"""`p2pledger verify`: verify an exported proof offline, trusting only the genesis."""

import re
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.client.time_display import moment
from p2pledger.home.paths import is_dir
from p2pledger.primitives.errors import ConfigError, ProofError

if TYPE_CHECKING:
    from p2pledger.chain.epoch_config import EpochConfigs
    from p2pledger.health.access.log import LogLine
    from p2pledger.primitives.ids import ChainId

_FILE_BYTES_MAX = 512 * 1024 * 1024


@click.command()
@click.argument("file", type=FILE)
@click.option(
    "--genesis",
    metavar="HASH|FILE",
    envvar="P2PLEDGER_GENESIS",
    help="The chain id, or the signed genesis file. [default: the home's genesis]",
)
@with_session
def verify(session: CommandContext, file: Path, genesis: str | None) -> None:
    """Verify an exported proof offline, and show what it proves.

    FILE comes from 'audit export' or 'audit prove'. If the proof is invalid, the command names the check that failed
    and exits with status 5. So it does for a log with gaps, after checking the rest.

    \b
    Example:
      p2pledger verify log.json --genesis genesis.signed
    """
    from p2pledger.applications.extracts import COLUMNS, is_extract, verify_extract
    from p2pledger.client.export import chain_in, is_line, verify_line, verify_partial_export
    from p2pledger.home.files import read_text

    chain, known = _trusted(session, genesis)
    data = read_text(file, _FILE_BYTES_MAX).encode()
    if is_extract(data):
        extract = verify_extract(data, chain, known)
        session.show_all(extract.lines, COLUMNS)
        say(f"verified: this is what chain {chain.hex()} records about {extract.about}")
        return
    before = None if known is None else _chain_before(known)
    if before is not None and chain_in(data) == before:
        chain, known = before, None
        say("this file comes from the earlier chain that this genesis continues")
    if is_line(data):
        _say_line(session, verify_line(data, chain, known), chain)
        return
    log = verify_partial_export(data, chain, known)
    denied = sum(line.decision != 0 for line in log.lines)
    session.show(
        {
            "verified": log.is_whole,
            "chain": chain,
            "pid": log.pid,
            "height": log.height,
            "proven": moment(log.proven_ms),
            "lines": len(log.lines),
            "allowed": len(log.lines) - denied - len(log.released.closes),
            "denied": denied,
        }
    )
    if not log.is_whole:
        proven = sum(map(log.is_proven, log.lines))
        raise ProofError(f"{log.warning}. The file marks what is lost, and {proven} of its lines are proven")
    say(
        f"these are all the decisions about this patient's records up to height {log.height}. None is missing or "
        "altered"
    )


def _say_line(session: CommandContext, line: "LogLine", chain: "ChainId") -> None:
    from p2pledger.records.audit import words

    session.show(
        {
            "verified": True,
            "chain": chain,
            "pid": line.pid,
            "line": line.sequence,
            "when": moment(line.time_ms),
            "organisation": line.organisation,
            "purpose": words.purpose(line.purpose),
            "decision": words.answer(line),
        }
    )
    say(f"this is line {line.sequence} of the patient's access log. It proves nothing about the other lines")


def _chain_before(known: "EpochConfigs") -> "ChainId | None":
    """Return the id of the chain that this one continues after a recovery, if any. All members signed that id."""
    from p2pledger.chain.continuation import NextGenesis

    genesis = known.founding.genesis
    return genesis.continues.chain if isinstance(genesis, NextGenesis) else None


def _trusted(session: CommandContext, genesis: str | None) -> "tuple[ChainId, EpochConfigs | None]":
    """Return the chain id to trust and its known epoch configurations. Raise ConfigError if no chain is given."""
    from p2pledger.primitives.ids import ChainId

    if genesis is not None and re.fullmatch(r"[0-9a-fA-F]{64}", genesis):
        return ChainId(bytes.fromhex(genesis)), None
    if genesis is None and not is_dir(session.home):
        raise ConfigError(
            "there is no home to take the genesis from: pass the chain id or the genesis file with --genesis"
        )
    charters = Connection(session, None if genesis is None else Path(genesis), (), None, None).epochs().charters
    return charters.chain, charters
