"""Show consents, and who can see what because of them."""

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from p2pledger.cli.common.connection import Connection
from p2pledger.cli.common.languages import show_translated
from p2pledger.cli.common.output import say
from p2pledger.client.time_display import moment
from p2pledger.health.i18n import ENGLISH, Language

if TYPE_CHECKING:
    from p2pledger.client.policies import ChosenTemplate
    from p2pledger.health.consent.blocks import ReaderBlock
    from p2pledger.health.consent.contracts import Consent, ConsentGrant
    from p2pledger.health.consent.patient_consents import PatientConsents
    from p2pledger.health.consent.restrictions import Restrict
    from p2pledger.records.audit.effect_sentences import EffectWriter
    from p2pledger.wallet.consent_effects import Effect, Situation
_OPEN_DEFAULTS = ("basic-normal", "all-normal")


def end_of(connection: Connection, terms: "ConsentGrant | Restrict | ReaderBlock") -> str:
    """Format a consent's expiry time. A consent that never expires is described in words, or as `never` in JSON."""
    from p2pledger.health.fhir.pcf import FOREVER_MS

    if connection.session.form != "table" or terms.valid_to_ms < FOREVER_MS:
        return moment(terms.valid_to_ms)
    return "it is taken back" if connection.wallet_file is None else "you take it back"


def show_effects(connection: Connection, writer: "EffectWriter", places: "Sequence[tuple[str, Situation]]") -> None:
    """Print who can see what at each custodian, as data."""
    from p2pledger.wallet.consent_effects import overview

    rows = [
        {"at": at, **effect_row(connection, writer, one)}
        for at, situation in places
        for one in overview(situation).effects
    ]
    show_effect_rows(connection, writer, rows, ["at", "who", "why", "what", "because"])


def say_overview(writer: "EffectWriter", at: str, situation: "Situation") -> None:
    """Say who can see what at one custodian, in sentences."""
    from p2pledger.wallet.consent_effects import overview

    say(f"\n{writer.language.say('wallet.effects.title', house=at)}")
    for line in writer.overview(overview(situation)):
        say(line)


def say_advice(writer: "EffectWriter", at: str, situation: "Situation") -> None:
    """Tell the patient what only protocol version 4 enforces, or what the upgrade has left for her to decide."""
    from p2pledger.health.consent.denials import replaces_default_for_good
    from p2pledger.wallet.consent_effects import to_sign_again

    held, language, place = situation.held, writer.language, f"--at {shlex.quote(at)}"
    now_ms = situation.setting.time_ms
    if situation.withheld:
        say(language.say("wallet.effects.withheld"))
    if not held.enforces_restrictions and to_sign_again(replace(held, enforces_restrictions=True), now_ms):
        say(language.say("wallet.effects.unenforced"))  # The overview holds only if the custodian has these cards.
    for one in to_sign_again(held, now_ms):
        command = f"p2pledger consent sign-again CARDS {place}"
        say(language.say("wallet.effects.signAgain", consent=writer.consents([one]), command=command))
    replacing = [one.terms.consent_id for one in held.consents if replaces_default_for_good(one, held)]
    if replacing and held.enforces_restrictions and situation.setting.default_policy in _OPEN_DEFAULTS:
        command = f"p2pledger consent restore-default {place}"
        say(language.say("wallet.effects.defaultReplaced", consent=writer.consents(replacing), command=command))


def entry_fields(consent: "Consent", held: "PatientConsents") -> dict[str, Any]:
    """Return what the JSON output says about a consent's part in the rule."""
    from p2pledger.health.consent.restrictions import PermissionDetail, only_denies

    restriction, detail = held.restriction(consent), held.details.get(consent.terms.consent_id)
    return {
        "kind": "restriction" if only_denies(consent) else "permission",
        "made with": None if restriction is None else restriction.made_with,
        "sets aside": detail.sets_aside if isinstance(detail, PermissionDetail) else (),
    }


def effect_row(connection: Connection, writer: "EffectWriter", effect: "Effect") -> dict[str, Any]:
    """Describe an effect in phrases, and for programs also in codes and ids. JSON is always in English."""
    if connection.session.form == "table":
        return writer.row(effect)
    row: dict[str, Any] = {**replace(writer, language=ENGLISH).row(effect), "purposes": effect.purposes}
    for kind, seen in (("normal", effect.normal), ("sensitive", effect.sensitive)):
        row[kind] = {
            "extent": seen.extent,
            "through": [one or "default" for one in seen.through],
            "limited by": seen.limited_by,
            "conditions": seen.conditions,
            "otherwise": seen.otherwise,
        }
    return row


def show_effect_rows(
    connection: Connection, writer: "EffectWriter", rows: list[dict[str, Any]], columns: list[str]
) -> None:
    """Print rows from `effect_row`, with headings in the writer's language."""
    if connection.session.form == "table" and writer.language != ENGLISH:
        show_translated(connection, writer.language, rows, columns)
    else:
        connection.session.show_all(rows, columns)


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
