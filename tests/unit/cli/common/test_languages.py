"""`--language`: patients read the sentences of their pages in commands and documents; programs read what they did."""

import json
from datetime import UTC, datetime
from importlib.resources import files

import pytest

from p2pledger.health.i18n import LANGUAGES, Language
from tests.support.client.town import NAMES, Town, run, said
from tests.unit.cli.identities.test_guardians import DAY_MS, approved, card, family, owner

pytestmark = pytest.mark.slow

__all__ = ["family"]
BUNDLE = next(one for one in (files("p2pledger.samples") / "bundles").iterdir() if one.name.startswith("Fidel_Bins"))


def shown(*arguments: object):
    return json.loads(run(*arguments, "--output", "json").stdout)


@pytest.fixture(scope="module")
def ada(town: Town, doctor: str) -> list[str]:
    """The options of a patient whom a physician asked three times, and who has asked for three deletions."""
    pid, own = town.enrol("ada", "patient"), town.as_person("ada")
    reader, part = town.as_person("doctor.wallet", NAMES[1]), ["--compartment", "aa" * 16]
    run("access", "request", *reader, "--pid", pid, "--purpose", "TREAT", *part, expect=4)
    terms = ["--actor", f"person:{doctor}", "--everything", "--for", "24h", "--purpose", "TREAT"]
    run("consent", "grant", *own, *terms, "--to", town.file("ada.card"))
    run("access", "request", *reader, "--card", town.file("ada.card"), "--purpose", "TREAT", *part)
    run("access", "request", *reader, "--card", town.file("ada.card"), "--purpose", "HPAYMT", *part, expect=4)
    (row,) = shown("record", "ingest", BUNDLE, "--patient", pid, "--without-release", *town.as_organisation())
    decisions = {"6": ["--refuse", "--basis", "art17-3-e"], "3-4": ["--letter", town.file("3-4")], "8": None}
    for records, decision in decisions.items():
        asked = shown("erase", "request", "--record", f"{row['batch']}/{records}", "--letter", town.file(records), *own)
        if decision is not None:
            run("erase", "decide", asked["events"][0]["erase_id"], *decision, *town.as_organisation())
    town.chain.tick()
    return own


def test_the_log_says_what_the_page_says(ada: list[str], doctor: str) -> None:
    told = run("wallet", "log", *ada, "--language", "de")
    heading, *lines = told.stdout.splitlines()
    assert heading.split() == ["Wann", "Wo", "Wer", "Was", "Wofür"]
    expected = [
        "Hat gefragt und wurde abgelehnt. Es wurde nichts geöffnet. Sie hatten es nicht erlaubt.",
        "Durfte 1 Eintrag öffnen.",
        "Grund: nicht für diesen Zweck.",
        "Löschung beantragt: 1 Eintrag. Abgelehnt. Grund: Rechtsansprüche hängen davon ab",
        f"Löschung beantragt: 2 Einträge. Wird gelöscht. Noch zu bestätigen von: {NAMES[0]}.",
        "Eine Antwort ist bis",
    ]
    for line, sentence in zip(lines, expected, strict=True):
        assert sentence in line
    assert f"Ärztin oder Arzt, {NAMES[1]} ({doctor[:8]})" in lines[1] and "meine Behandlung" in lines[1]
    assert "Vollständig bis" in told.stderr and "Von einem Sprachmodell übersetzt." in told.stderr


@pytest.mark.parametrize("code", LANGUAGES)
def test_every_command_speaks_every_language(town: Town, ada: list[str], code: str) -> None:
    say, chosen = Language(code).say, [*ada, "--language", code]
    assert say("looked.noPermission") in run("wallet", "log", *chosen).stdout
    assert say("may.unknown") in run("wallet", "consents", *chosen).stdout
    assert say("purposes.TREAT") in run("wallet", "consents", town.file("ada.card"), *chosen).stdout
    assert say("terms.kept.art17-3-e") in run("erase", "status", *chosen).stdout
    for form in ("html", "pdf"):
        run("audit", "export", town.file(f"{code}.{form}"), "--format", form, *chosen)
    assert f"{say('terms.purposes.TREAT')} (TREAT)" in town.file(f"{code}.html").read_text(encoding="utf-8")
    assert f"/Lang ({code})".encode() in town.file(f"{code}.pdf").read_bytes()


def test_programs_read_the_same_in_every_language(town: Town, ada: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    commands = [("wallet", "log"), ("wallet", "consents"), ("erase", "status")]
    before = [shown(*command, *ada) for command in commands]
    run("audit", "export", town.file("before.csv"), "--format", "csv", *ada)
    assert "DENIED(E_NO_CONSENT)" in run("wallet", "log", *ada).stdout
    monkeypatch.setenv("P2PLEDGER_LANGUAGE", "es")
    assert "Usted no lo había autorizado." in run("wallet", "log", *ada).stdout
    assert [shown(*command, *ada) for command in commands] == before
    run("audit", "export", town.file("after.csv"), "--format", "csv", *ada)
    assert town.file("after.csv").read_bytes() == town.file("before.csv").read_bytes()


def test_a_permission_is_stopped_after_a_question_in_the_language(ada: list[str]) -> None:
    chosen = [*ada, "--language", "de"]
    assert "Das beenden?" in run("wallet", "revoke", 1, *chosen, input="y\n").stderr
    assert "Das haben Sie beendet." in run("wallet", "consents", *chosen).stdout


def test_an_unknown_language_is_refused(ada: list[str]) -> None:
    assert "'en', 'de', 'fr', 'it', 'es'" in said(run("wallet", "log", *ada, "--language", "rm", expect=2))


def test_warnings_are_translated(family: Town) -> None:
    town = family
    until = datetime.fromtimestamp((town.chain.now_ms + 25 * DAY_MS) / 1000, UTC).isoformat()
    freeze = town.file("aunt.freeze")
    run("guardian", "freeze", card(town, "aunt"), "--until", until, *owner(town, "aunt"), "--to", freeze)
    run("guardian", "freeze", card(town, "brother"), "--with", freeze, *owner(town, "brother"))
    run("recovery", "start", *approved(town, "new", "aunt", "brother"), *owner(town, "new"))
    told = run("wallet", "log", *owner(town, "patient.wallet"), "--language", "fr").stderr
    assert "Votre accès passe à un nouvel appareil le" in told and "p2pledger wallet recovery veto" in told
    assert "Vos personnes de confiance ont bloqué toute nouvelle autorisation." in told
