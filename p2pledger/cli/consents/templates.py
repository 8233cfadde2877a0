"""`p2pledger consent templates`: the conditions that a consent can have."""

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.languages import language_option
from p2pledger.moved import names_of


@click.command("templates")
@language_option("Show the sentences in this language.")
@with_connection
def templates(connection: Connection, language: str | None) -> None:
    """List the conditions that you can attach to a consent.

    Pass one to 'consent grant --condition', with a number in place of each N.

    \b
    Example:
      p2pledger consent templates --language de --wallet alice.wallet \\
          --at "City Hospital"
    """
    from p2pledger.client.policies import offered_templates, sentence_of

    offered = connection.ask(connection.signer(), offered_templates)
    rows = [
        {
            "condition": ",".join([name, *(f"{setting}=N" for setting in template.settings)]),
            "meaning": sentence_of(template, language or "en"),
        }
        for name, template in offered.items()
    ]
    connection.session.show_all(rows, ["condition", "meaning"])


__getattr__ = names_of(__name__)
