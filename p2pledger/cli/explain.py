"""`p2pledger explain`: refusal codes and exit statuses, with what to do about each."""

from typing import Any

import click

from p2pledger.cli.common.exit_statuses import ADVICE, exit_status
from p2pledger.cli.common.output import CommandContext, with_session
from p2pledger.primitives.errors import Code, InvalidInput, Refused


@click.command()
@click.argument("names", nargs=-1, metavar="[CODE|STATUS]...")
@with_session
def explain(session: CommandContext, names: tuple[str, ...]) -> None:
    """Explain a refusal code or an exit status, and what to do about it.

    Without an argument, list all codes and statuses.

    \b
    Examples:
      p2pledger explain E_SCOPE
      p2pledger explain 75
    """
    known = {str(row["name"]): row for row in (*statuses(), *codes())}
    unknown = [name for name in names if name.upper() not in known]
    if unknown:
        raise InvalidInput(
            f"{unknown[0]!r} is not a refusal code or an exit status. Run 'p2pledger explain' to list them all"
        )
    rows = [known[name.upper()] for name in names] or list(known.values())
    session.show_all(rows, ["name", "advice"])


def statuses() -> list[dict[str, Any]]:
    """Return a row for each exit status."""
    return [{"name": str(status), "status": status, "advice": advice} for status, advice in ADVICE.items()]


def codes() -> list[dict[str, Any]]:
    """Return a row for each refusal code, including the exit status that it causes."""
    refusals = [code for code in Code if code is not Code.OK]
    return [
        {"name": code.name, "number": int(code), "status": exit_status(Refused(code)), "advice": code.advice}
        for code in refusals
    ]
