"""Patients choose templates with commands, and every form of the log names the policy and its reason."""

import json
from pathlib import Path

import pytest

from p2pledger.client.export import chain_in, read_export, verify_export, write_export
from p2pledger.health.access.log import decode_line
from p2pledger.health.i18n import Language
from p2pledger.health.protocol_versions import three
from p2pledger.portal.staff.officer.access_log import _explanation
from p2pledger.primitives.errors import ProofError
from tests.support.client.town import NAMES, run, said, town_in
from tests.support.health.policy_world import EXAMPLES

OLD_EXPORT = Path(__file__).parents[3] / "releases" / "vectors" / "policy_log_by_0.2.0.json"


@pytest.mark.slow
def test_a_condition_from_its_choice_to_the_exported_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with town_in(tmp_path, monkeypatch, three.RULES) as town:
        town.enrol("ann", "patient")
        ann, bob, hospital = town.as_person("ann"), town.as_person("bob"), town.as_organisation()
        run("identity", "credential", "--subject", town.enrol("bob", "practitioner"), "--role", "physician", *hospital)
        template = ["--as=template", "--sentence=en=For {hours} hours.", "--sentence=de={hours} Stunden.", *hospital]
        made = run("contract", "propose", "window", EXAMPLES / "emergency_window.py", *template, "--output", "json")
        for name in NAMES[1:]:
            run("contract", "agree", 1, json.loads(made.stdout)["hash"], *town.as_organisation(name))
        town.chain.tick()
        town.chain.tick()
        assert "For {hours} hours." in run("consent", "templates", "--language=it", *ann).stdout

        card = tmp_path / "card"
        grant = ["consent", "grant", "--actor=role:physician", "--purpose=TREAT", "--everything", "--for=1y", *ann]
        for wrong, advice in (("door", "choices are: window"), ("window", "for hours"), ("window,hours=x", "such as")):
            assert advice in said(run(*grant, "--condition", wrong, "--to", card, expect=2))
        assert (
            "Bedingung: 2 Stunden." in run(*grant, "--condition=window,hours=2", "--language=de", "--to", card).stderr
        )
        assert "For 2 hours." in run("consent", "show", "--pid", json.loads(card.read_text())["pid"], *hospital).stdout

        ask = ["access", "request", "--card", card, "--purpose=TREAT", "--compartment", "a1" * 16, *bob]
        run(*ask)
        town.chain.now_ms += 2 * 3_600_000
        town.chain.tick()
        refusal = "policy window (version 1) refused: the time is up"
        assert refusal in run(*ask, expect=4).stdout
        town.chain.tick()
        town.chain.tick()
        assert "„window“ war nicht erfüllt: the time is up" in run("wallet", "log", "--language=de", *ann).stdout
        for kind in ("json", "csv", "fhir"):
            run("audit", "export", tmp_path / kind, "--format", kind, *ann)
            assert refusal in (tmp_path / kind).read_text()
        assert "urn:p2pledger:policy:window:1" in (tmp_path / "fhir").read_text()


def test_an_export_by_an_earlier_release_verifies_and_ours_proves_the_reason() -> None:
    old = OLD_EXPORT.read_bytes()
    chain = chain_in(old)
    ours = write_export(read_export(old), chain)
    assert ours == OLD_EXPORT.with_name("policy_log.json").read_bytes()
    assert b"DENIED (57)" in old and verify_export(old, chain).lines == verify_export(ours, chain).lines
    with pytest.raises(ProofError, match="readable"):
        verify_export(ours.replace(b"the time is up", b"another reason"), chain)


def test_the_privacy_officer_sees_the_policy_and_its_reason() -> None:
    denied = decode_line(read_export(OLD_EXPORT.read_bytes()).lines[-1])
    assert _explanation(denied, Language("en")).endswith("The rule “window” was not met: the time is up.")
