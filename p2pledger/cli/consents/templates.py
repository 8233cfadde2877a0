"""`p2pledger consent templates`, and the parts of other commands that deal with conditions and policies."""

import re
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.languages import language_option
from p2pledger.cli.common.output import say
from p2pledger.i18n import Language
from p2pledger.primitives.errors import Code, InvalidInput, P2PLedgerError

if TYPE_CHECKING:
    from p2pledger.client.policies import ChosenTemplate
    from p2pledger.health.access.contracts import AccessDecided
    from p2pledger.health.consent.contracts import Consent
    from p2pledger.health.policies.conditions import Condition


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


def read_condition(connection: Connection, text: str | None, language: Language) -> "Condition | None":
    """Turn the value of --condition into a condition, and tell the patient what it means."""
    from p2pledger.client.policies import choose_template

    if text is None:
        return None
    name, *parts = text.split(",")
    settings = {found[1]: int(found[2]) for part in parts if (found := re.fullmatch(r"(\w+)=([0-9]{1,20})", part))}
    if len(settings) != len(parts):
        raise InvalidInput("--condition takes a name and each setting once, such as emergency-window,hours=24")
    chosen = connection.ask(connection.persona().signing, lambda ledger: choose_template(ledger, name, settings))
    say(language.say("policies.condition", sentence=chosen.sentence(language.code)))
    return chosen.condition


def with_condition(
    status: str, consent: "Consent", conditions: "Mapping[bytes, ChosenTemplate]", language: Language
) -> str:
    """Add a consent's condition to its status. If the template is retired, a notice replaces the status."""
    from p2pledger.health.consent.restrictions import only_denies

    chosen = conditions.get(consent.terms.consent_id)
    if chosen is None:
        return status
    note = language.say("policies.condition", sentence=chosen.sentence(language.code))
    is_void = chosen.template.status == "retired" and consent.revoked is None
    if is_void and only_denies(consent):
        return f"{note} {language.say('wallet.effects.retired')}"
    return f"{note} {language.say('policies.retired')}" if is_void else f"{status} ({note})"


def explain_decision(connection: Connection, decided: "AccessDecided") -> str:
    """Describe the decision on the wallet owner's request, with the policy that refused it if a node can tell."""
    from p2pledger.audit import words
    from p2pledger.client.policies import refusal_of

    if decided.decision == Code.E_POLICY:
        with suppress(P2PLedgerError):  # The proven decision is shown in any case.
            refusal = connection.ask(connection.persona().signing, lambda ledger: refusal_of(ledger, decided.access_id))
            return words.decision(decided.decision, refusal)
    return words.decision(decided.decision)
