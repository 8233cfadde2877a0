"""Visits and permissions in the sentences of the pages, and the accounting in five languages."""

import re
import zlib
from dataclasses import replace as replaced
from html import unescape
from typing import Any, get_args

import pytest
from msgspec.structs import replace

from p2pledger.client.releases import NOTHING_RELEASED
from p2pledger.health.consent.contracts import ActorOpening
from p2pledger.health.fhir.pcf import FOREVER_MS
from p2pledger.health.i18n import ENGLISH, LANGUAGES, Language
from p2pledger.health.vocabulary import BasisKind, ErasureBasis, Role
from p2pledger.primitives.errors import Code
from p2pledger.records.audit import document_terms
from p2pledger.records.audit.disclosures import PART2_NOTICE
from p2pledger.records.audit.report import html_in, pdf_in
from p2pledger.records.audit.sentences import Explainer
from tests.support.client.papers import NOON, PART, READER, card, consent, line, released, rows_of
from tests.support.health.world import PID
from tests.unit.records.audit.test_accounting import accounted, legal

EXPLAINER = Explainer(ENGLISH, (), NOON)


@pytest.mark.parametrize(("group", "kind"), [("roles", Role), ("bases", BasisKind), ("kept", ErasureBasis)])
def test_the_vocabulary_of_the_chain_has_words(group: str, kind: Any) -> None:
    assert set(ENGLISH.group(f"terms.{group}")) == set(get_args(kind))


@pytest.mark.parametrize(
    ("changes", "column", "sentence"),
    [
        ({}, "what", "Was allowed to open 2 records."),
        ({"basis": "btg"}, "what", "Got access to 2 records in an emergency, without asking you."),
        ({"basis": "btg", "compartments": ()}, "what", "Opened your emergency note without the ledger."),
        ({"actor": READER}, "what", "Stored a new version of 2 records."),
        ({"actor": READER, "labels": (PART,)}, "what", "They are marked as less sensitive now."),
        ({"decision": int(Code.E_LABEL)}, "what", "Nothing was opened. It was more than you allow."),
        ({"decision": int(Code.E_USES)}, "what", "Reason: the consent is used up."),
        ({"decision": int(Code.E_ERASED)}, "what", "Reason: E_ERASED."),
        ({"decision": int(Code.E_UNKNOWN_ACTOR)}, "who", "Somebody unknown"),
        ({"actor": PID, "basis": "owner"}, "who", "You yourself"),
        ({"basis": "proxy"}, "who", "Somebody who acts for you"),
        ({"purpose": "BTG"}, "why", "emergency care"),
        ({"purpose": "HLEGAL"}, "why", "legal proceedings"),
        ({"purpose": "DONAT"}, "why", "another purpose (DONAT)"),
    ],
)
def test_a_visit_is_told(changes: Any, column: str, sentence: str) -> None:
    assert EXPLAINER.visit(line(**changes), None, None)[column].endswith(sentence)


def test_a_visit_is_opened_once_keys_are_reported() -> None:
    assert EXPLAINER.visit(line(), released(line()).of_line(line()), None)["what"] == "Opened up to 2 records."


@pytest.mark.parametrize(
    ("changes", "column", "sentence"),
    [
        ({}, "what", "all my records, even sensitive ones"),
        ({"labels": ()}, "what", "my records that are not sensitive"),
        ({"months": (202201, 202212)}, "what", "a part of my records"),
        ({"base": "deny"}, "what", "This is a ban, and may have exceptions."),
        ({"base": "deny", "purposes": ()}, "why", "any purpose"),
        ({"actor_commits": ()}, "who", "All staff"),
        ({"valid_to_ms": NOON}, "now", "This is over."),
        ({"valid_from_ms": NOON + 1000}, "now", "Starts on 2026-09-21 14:13:21 UTC. Without an end date."),
        ({"max_uses": 3}, "now", "Without an end date. Used: 0 of 3."),
        ({"btg": "never"}, "now", "Without an end date. You have forbidden emergency access."),
    ],
)
def test_a_permission_is_told(changes: Any, column: str, sentence: str) -> None:
    whole = {"compartments": None, "labels": None, "valid_from_ms": 0, "valid_to_ms": FOREVER_MS, **changes}
    found = replace(consent(), terms=replace(consent().terms, **whole))
    assert EXPLAINER.permission(found, None)[column] == sentence
    assert EXPLAINER.permission(replace(found, revoked=9), None)["now"] == "You have stopped this."


def test_a_card_names_the_kinds_of_records() -> None:
    found = replace(consent(), terms=replace(consent().terms, compartments=(PART,)))
    assert EXPLAINER.permission(found, card())["what"] == "a part of my records (Diagnoses: condition/ETH+R)"


def test_a_card_names_the_role() -> None:
    nurses = replaced(card(), actor=ActorOpening(bytes(32), "role", b"nurse".ljust(16, bytes(1))))
    assert replaced(EXPLAINER, language=Language("de")).permission(consent(), nurses)["who"] == "Pflegefachperson"


@pytest.mark.parametrize(
    "changes", [{}, {"basis": "owner"}, {"basis": "btg", "compartments": ()}, {"decision": int(Code.E_SCOPE)}]
)
def test_released_keys_read_in_english_as_in_tables(changes: Any) -> None:
    one = line(**changes)
    for releases in (NOTHING_RELEASED, released(one), replaced(released(one), of=4, enough=3)):
        assert document_terms.released(ENGLISH, one, releases.of_line(one)) == releases.told(one)


@pytest.mark.parametrize("code", LANGUAGES)
def test_the_pdf_has_every_word_and_accent_of_the_page(code: str) -> None:
    """With the built-in font. The notice of Part 2 keeps the words that the rule prescribes."""
    lines = (legal(), legal("again"), line("treated"), line("own", basis="owner", consent_id=None))
    rows = rows_of(*lines, cards=[card()], consents=[consent()], releases=released(*lines[:3]))
    found = accounted(*rows, addresses={"Amt Agency": "3, rue du Cœur"})
    page = unescape(re.sub(r"<style>.*?</style>|<[^>]+>", "  ", html_in(Language(code), found).decode()))
    streams = re.findall(rb"stream\n(.*?)\nendstream", pdf_in(Language(code), found), re.DOTALL)
    shown = b"".join(re.findall(rb"\((.*?)(?<!\\)\) Tj", b"".join(map(zlib.decompress, streams)))).decode("cp1252")
    squeezed = re.sub(r"\\([()])|[\s:]", r"\1", shown)
    for words in page.split("  "):
        assert re.sub(r"[\s:]", "", words) in squeezed, words
    assert PART2_NOTICE in page
    english = ("2 records", "the patient", "validators", "times", "consent ", "EXEMPT:", "legal proceedings")
    assert [words for words in english if words in page] == (list(english) if code == "en" else [])
