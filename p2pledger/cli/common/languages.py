"""The `--language` option, which shows tables to patients in the portal's wording. JSON output is not affected."""

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import Connection
from p2pledger.cli.common.output import say
from p2pledger.health.i18n import LANGUAGES, Language

if TYPE_CHECKING:
    from p2pledger.records.audit.sentences import Explainer

_Decorator = Callable[[Callable[..., Any]], Callable[..., Any]]


def language_option(
    meaning: str = "Show tables as plain sentences in this language. JSON output does not change.",
) -> _Decorator:
    """Return the decorator for --language. The command receives a language code or None as `language`."""
    return click.option(
        "--language",
        type=click.Choice(LANGUAGES),
        envvar="P2PLEDGER_LANGUAGE",
        help=f"{meaning} [env: P2PLEDGER_LANGUAGE]",
    )


def explainer_for(connection: Connection, language: str | None) -> "Explainer | None":
    """Return the object that translates tables into the language, or None for JSON output or if no language is set."""
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.records.audit.sentences import Explainer

    if language is None or connection.session.form != "table":
        return None
    return Explainer(Language(language), connection.members(), now_ms())


def show_translated(
    connection: Connection, language: Language, rows: Sequence[Mapping[str, object]], columns: Sequence[str]
) -> None:
    """Show a table with translated headings. A column without a translation keeps its name."""
    known = language.group("wallet.columns")
    headings = {column: known.get(column, column) for column in columns}
    cells = [{heading: row.get(column) for column, heading in headings.items()} for row in rows]
    connection.session.show_all(cells, list(headings.values()))
    if translated := language.say("common.translated"):
        say(translated)
