"""Members limit a parent and vote on the rules for proxies, with commands."""

import json
from types import SimpleNamespace

import pytest

from p2pledger.cli.common.exit_statuses import USAGE
from p2pledger.cli.records import record_read
from p2pledger.health.protocol_versions import four, three
from p2pledger.records.chart_index import ChartIndex
from tests.support.client.readers import Ward
from tests.support.client.town import NAMES, run, said, town_in

pytestmark = pytest.mark.slow

EVIDENCE = "ee" * 32
RULES = ("consent", "proxy", "rules")


def test_a_parent_is_limited_by_a_decision_or_by_the_age(tmp_path, monkeypatch):
    with town_in(tmp_path, monkeypatch, four.RULES) as town:
        child, mother = town.enrol("child", "patient"), town.enrol("mother", "patient")
        custodian, proxy = town.as_organisation(), ("--pid", child, "--proxy", mother)

        def shown(*command):
            return json.loads(run(*command, "--output", "json").stdout)

        def by_two(name, *command):
            draft, signed = town.file(f"{name}.draft"), town.file(f"{name}.signed")
            run("consent", "proxy", *command, *proxy, *custodian, "--with", NAMES[1], "--to", draft)
            run("tx", "sign", draft, *town.as_organisation(NAMES[1]), "--to", signed)
            run("tx", "submit", signed, *custodian)
            return shown("consent", "proxy", "show", *proxy, *custodian)["sensitive records"]

        parent = ("--kind", "parent", "--power", "read", "--until", "2040-01-01T00:00:00Z", "--evidence", EVIDENCE)
        assert by_two("grant", "grant", *parent, "--sensitive", "withheld") == "withheld"
        vote = (*RULES, "vote-age", "--age", 14, "--majority", 18)
        assert shown(*vote, *custodian)["votes for a change"] == [f"{NAMES[0]}: age 14, majority 18"]
        assert [shown(*vote, *town.as_organisation(name))["confidential from age"] for name in NAMES[1:3]] == [None, 14]
        assert shown(*RULES, "status", *town.as_person("mother"))["age of majority"] == 18
        assert by_two("default", "limit", "--sensitive", "default").startswith("withheld from 2036-01-01")
        assert by_two("included", "limit", "--sensitive", "included") == "included"
        assert "no consortium-wide policy" in said(run(*RULES, "vote-policy", "no", "binds", *custodian, expect=USAGE))


def test_the_index_for_a_limited_proxy_has_no_sensitive_records(tmp_path, monkeypatch):
    ward = Ward(tmp_path, sample=False, person="Eboni_Brekke")
    monkeypatch.setattr(record_read, "vault_of", lambda *_: SimpleNamespace(chart=lambda _: [ward.prepared.manifest]))
    with town_in(tmp_path, monkeypatch, four.RULES) as town:
        pid, son = town.enrol("patient", "patient"), town.enrol("son", "patient")
        index = ("record", "index", pid, "--proxy", son, *town.as_organisation())
        proxy = ("--proxy", son, *town.as_person("patient"))
        terms = ("--power", "read", "--until", "2040-01-01T00:00:00Z", "--evidence", EVIDENCE)
        run("consent", "proxy", "grant", *proxy, *terms)
        assert ChartIndex.load(run(*index).stdout) == ward.chart
        run("consent", "proxy", "limit", *proxy, "--sensitive", "withheld")
        normal = tuple(one for one in ward.chart.entries if not one.labels)
        assert ChartIndex.load(run(*index).stdout).entries == normal != ward.chart.entries
        run("consent", "proxy", "revoke", *proxy)
        assert "no power to read" in said(run(*index, expect=USAGE))


def test_a_limited_proxy_is_told_what_a_permission_really_opens(tmp_path, monkeypatch):
    with town_in(tmp_path, monkeypatch, four.RULES) as town:
        pid, son = town.enrol("patient", "patient"), town.enrol("son", "patient")
        terms = ("--power", "consent", "--until", "2040-01-01T00:00:00Z", "--evidence", EVIDENCE)
        run("consent", "proxy", "grant", "--proxy", son, *terms, "--sensitive", "withheld", *town.as_person("patient"))
        as_son, note = ("--pid", pid, *town.as_person("son")), "Your powers leave out sensitive records"
        grant = ("consent", "grant", "--as", "proxy", *as_son, "--actor", "role:nurse", "--purpose", "research")
        told = run(*grant, "--everything", "--for", "1d", "--to", town.file("card")).stderr
        assert "all normal records, no sensitive records." in told and note in told
        labelled = ("--compartment", "a1" * 16, "--label", "5e" * 16, "--for", "1d", "--to", town.file("other"))
        assert "leave out --label" in said(run(*grant, *labelled, expect=USAGE))
        assert note in run("consent", "show", *as_son).stderr
        assert note in run("consent", "explain", "--reader", town.enrol("nurse", "practitioner"), *as_son).stderr
        assert note not in run("consent", "show", *town.as_person("patient")).stderr


def test_the_commands_say_what_is_missing(tmp_path, monkeypatch):
    with town_in(tmp_path, monkeypatch, three.RULES) as town:
        limit = ("consent", "proxy", "limit", "--pid", "01" * 16, "--proxy", "02" * 16, "--sensitive", "withheld")
        for command, message in (
            (limit, "needs protocol version 4"),
            ((*RULES, "vote-age", "--none"), "needs protocol version 4"),
            ((*RULES, "vote-age", "--age", 14), "either --age and --majority"),
            ((*RULES, "vote-age", "--age", 18, "--majority", 18), "below --majority"),
        ):
            assert message in said(run(*command, *town.as_organisation(), expect=USAGE))
