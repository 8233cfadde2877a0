"""`p2pledger explain`: refusal codes and exit statuses, with what to do about each."""

from typing import Any

import click

from p2pledger.cli.common.exit_statuses import ADVICE
from p2pledger.cli.common.output import CommandContext, with_session
from p2pledger.primitives.errors import Code, InvalidInput, Refused


@click.command()
@click.argument("names", nargs=-1, metavar="[CODE|STATUS]...")
@with_session
def explain(session: CommandContext, names: tuple[str, ...]) -> None:
    """Explain a refusal code (E_SCOPE) or an exit status (75), and what to do. Without a name: all of them."""
    known = {str(row["name"]): row for row in (*statuses(), *codes())}
    unknown = [name for name in names if name.upper() not in known]
    if unknown:
        raise InvalidInput(f"{unknown[0]!r} is neither a code nor an exit status; 'p2pledger explain' lists them all")
    rows = [known[name.upper()] for name in names] or list(known.values())
    session.show_all(rows, ["name", "advice"])


def statuses() -> list[dict[str, Any]]:
    """A row for each exit status."""
    return [{"name": str(status), "status": status, "advice": advice} for status, advice in ADVICE.items()]


def codes() -> list[dict[str, Any]]:
    """A row for each refusal code, with the exit status that it leads to."""
    from p2pledger.cli.main import exit_status

    refusals = [code for code in Code if code is not Code.OK]
    return [
        {"name": code.name, "number": int(code), "status": exit_status(Refused(code)), "advice": code.advice}
        for code in refusals
    ]
