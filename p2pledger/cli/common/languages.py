"""`--language`: tables for patients in the sentences of their pages. JSON stays as programs know it."""

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import Connection
from p2pledger.cli.common.output import say
from p2pledger.i18n import LANGUAGES, Language

if TYPE_CHECKING:
    from p2pledger.audit.sentences import Explainer

_Decorator = Callable[[Callable[..., Any]], Callable[..., Any]]


def language_option(meaning: str = "Tables in plain sentences of this language; JSON does not change.") -> _Decorator:
    """The option, as the parameter `language`: a code or None."""
    return click.option(
        "--language",
        type=click.Choice(LANGUAGES),
        envvar="P2PLEDGER_LANGUAGE",
        help=f"{meaning} [env: P2PLEDGER_LANGUAGE]",
    )


def explainer_for(connection: Connection, language: str | None) -> "Explainer | None":
    """None where no language was asked for, or a program reads the output."""
    from p2pledger.audit.sentences import Explainer
    from p2pledger.cli.common.clock import now_ms

    if language is None or connection.session.form != "table":
        return None
    return Explainer(Language(language), connection.members(), now_ms())


def show_told(
    connection: Connection, language: Language, rows: Sequence[Mapping[str, object]], columns: Sequence[str]
) -> None:
    """A table under translated headings; a column that has none keeps its name."""
    known = language.group("wallet.columns")
    headings = {column: known.get(column, column) for column in columns}
    cells = [{heading: row.get(column) for column, heading in headings.items()} for row in rows]
    connection.session.show_all(cells, list(headings.values()))
    if translated := language.say("common.translated"):
        say(translated)
