"""Members' administrators propose, vote and see what is missing, in words."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from p2pledger.cli.common.exit_statuses import REFUSED
from p2pledger.cli.main import _report
from p2pledger.execution.governance import Ready
from p2pledger.health import state_keys
from p2pledger.health.key_release.deposit_usage import TableUse
from p2pledger.health.key_release.deposits import DepositTable
from p2pledger.health.protocol_versions import two
from p2pledger.primitives import limits
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import Height, Millis
from tests.support.client.town import NAMES, Town, run, said, town_in
from tests.support.ledger.ledger import hash32

pytestmark = pytest.mark.slow

CITY, LAKE, FUND, AGENCY = NAMES


@pytest.fixture
def governed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Town]:
    """A town by rules 2."""
    for name in ("P2PLEDGER_HOME", "P2PLEDGER_GENESIS", "P2PLEDGER_NODES", "P2PLEDGER_WALLET", "P2PLEDGER_AT"):
        monkeypatch.delenv(name, raising=False)
    with town_in(tmp_path, monkeypatch, two.RULES) as made:
        yield made


def shown(town: Town, *words: str, name: str = CITY) -> Any:
    return json.loads(run(*words, *town.as_organisation(name), "--output", "json").stdout)


def are_ready(town: Town, number: int, *names: str) -> None:
    for home in town.homes:
        if home.card.name in names:
            assert town.chain.submit(home.keys.node, Ready(number)) == Code.OK
    town.chain.tick()


def test_a_second_proposal_is_told_about_the_first(governed: Town) -> None:
    run("members", "remove", AGENCY, *governed.as_organisation())
    again = run("members", "remove", AGENCY, *governed.as_organisation(), expect=REFUSED)
    assert f"yours is number 1: remove {AGENCY}" in again.exception.__notes__[0]


def test_a_repeated_or_misplaced_step_gets_advice_about_that_step(
    governed: Town, capsys: pytest.CaptureFixture[str]
) -> None:
    old, card = governed.home(AGENCY), governed.folder / "machine.json"
    new = ["--home", governed.folder / "machine", "--organisation-keys", old / "keys"]
    run("member", "machine", old / "card.json", "--card", card, *new)
    assert f"the card belongs to {AGENCY}" in run("member", "replace", card, *governed.as_organisation()).stderr
    owner = run("member", "replace", card, *governed.as_organisation(AGENCY), expect=REFUSED)
    assert f"{CITY} has already proposed this card, in proposal 1" in owner.exception.__notes__[0]
    agree = ["proposal", "agree", "1", *governed.as_organisation(LAKE)]
    run(*agree)
    _report(run(*agree, expect=REFUSED).exception)
    printed = capsys.readouterr().err
    assert "already voted this way on proposal 1" in printed and Code.E_DUP.advice not in printed
    again = run("member", "admit", old / "card.json", *governed.as_organisation(LAKE), expect=2)
    assert f"{AGENCY} has already been admitted" in str(again.exception)


def test_doctor_tells_which_proposal_waits_for_whose_vote(governed: Town) -> None:
    """That is no fault: status 0."""
    run("members", "remove", AGENCY, *governed.as_organisation())
    (row,) = shown(governed, "doctor")["proposals"]
    assert (row["change"], row["waits for"]) == (f"remove {AGENCY}", f"2 more votes; not heard from {LAKE}, {FUND}")
    assert "'p2pledger proposal agree 1'" in run("doctor", *governed.as_organisation()).stdout


@pytest.mark.parametrize("word", ["remove", "suspend"])
def test_a_member_is_removed_by_the_others(governed: Town, word: str) -> None:
    """Each step says what comes next and who is missing."""
    done = run("members", word, AGENCY, *governed.as_organisation())
    assert "proposal agree 1" in done.stderr
    (row,) = shown(governed, "proposals", "list")
    assert (row["change"], row["by"]) == (f"remove {AGENCY}", CITY)
    assert row["waits for"] == f"2 more votes; not heard from {LAKE}, {FUND}"
    run("proposals", "agree", "1", *governed.as_organisation(LAKE))
    run("proposals", "reject", "1", *governed.as_organisation(AGENCY), expect=4)
    run("proposals", "agree", "1", *governed.as_organisation(FUND))
    (row,) = shown(governed, "proposals", "list")
    assert row["waits for"] == f"the nodes of {CITY}, {LAKE}, {FUND}: 2 at least"
    are_ready(governed, 1, CITY, FUND)
    listed = run("members", "list", *governed.as_organisation())
    assert f"with protocol version 2: {CITY}, {LAKE}, {FUND}" in listed.stderr
    assert AGENCY in listed.stdout, "until the next epoch begins"
    assert shown(governed, "proposals", "list") == []


def test_a_new_member_is_admitted_by_its_card(governed: Town) -> None:
    """The card is that of 'node init'; the notice has a date."""
    card = governed.folder / "card.json"
    run(
        "member",
        "init",
        "--home",
        governed.folder / "new",
        "--name",
        "Hill Clinic",
        "--kind",
        "hospital",
        "--card",
        card,
    )
    run("members", "admit", card, *governed.as_organisation())
    run("proposals", "agree", "1", *governed.as_organisation(LAKE))
    run("proposals", "agree", "1", *governed.as_organisation(FUND))
    (row,) = shown(governed, "proposals", "list")
    assert row["change"] == "admit Hill Clinic"
    assert row["waits for"].startswith("the notice period to end, 20")
    governed.chain.now_ms += limits.PROPOSAL_NOTICE_MS
    (row,) = shown(governed, "proposals", "list")
    missing = f"the nodes of {CITY}, Hill Clinic, {LAKE}, {FUND}, {AGENCY}: 4 at least"
    assert row["waits for"] == f"{missing}, among them Hill Clinic"
    are_ready(governed, 1, *NAMES)
    (row,) = shown(governed, "proposals", "list")
    assert row["waits for"] == "the nodes of Hill Clinic: 1 at least, among them Hill Clinic"


def test_nobody_is_admitted_who_looks_like_a_member(governed: Town) -> None:
    """Votes and consents name members as people read them."""
    card, twin = governed.folder / "twin.json", CITY.replace("o", "0")
    run("member", "init", "--home", governed.folder / "twin", "--name", twin, "--kind", "hospital", "--card", card)
    done = run("members", "admit", card, *governed.as_organisation(), expect=2)
    assert "look alike" in said(done)


def test_a_burnt_machine_is_replaced_without_a_vote(governed: Town) -> None:
    """The organisation's keys are the same; the new node has its own."""
    old, card = governed.home(AGENCY), governed.folder / "machine.json"
    new = ["--home", governed.folder / "machine", "--organisation-keys", old / "keys"]
    assert "--organisation-keys" in said(run("member", "machine", old / "card.json", *new[:2], expect=2))
    run("member", "machine", old / "card.json", "--card", card, *new)
    run("member", "join", governed.genesis, *new)
    done = run("members", "replace", card, *governed.as_organisation(AGENCY))
    assert "this needs no vote" in done.stderr
    (row,) = shown(governed, "proposals", "list")
    assert row["change"] == f"new keys for {AGENCY}"


def test_parameters_and_rules_are_proposed_in_words(governed: Town) -> None:
    """What stays is not named; nonsense is told before anybody votes."""
    run("members", "parameters", "timeout_ms=2000", *governed.as_organisation())
    run("members", "rules", *governed.as_organisation(LAKE))
    assert [row["change"] for row in shown(governed, "proposals", "list")] == ["timeout_ms 1000 -> 2000", "rules 3"]
    wrong = run("members", "parameters", "timeout_ms=9000", *governed.as_organisation(FUND), expect=2)
    assert said(wrong) == "timeout cap 8000 ms is below the timeout 9000 ms"
    run("proposals", "reject", "1", *governed.as_organisation())
    assert [row["number"] for row in shown(governed, "proposals", "list")] == [2]


def test_a_seat_is_given_up_without_a_vote(governed: Town) -> None:
    """It waits for nodes only."""
    done = run("members", "leave", *governed.as_organisation(AGENCY))
    assert "this needs no vote" in done.stderr


def test_a_proposal_that_another_has_overtaken_waits_for_nothing(governed: Town) -> None:
    """The member whom the others remove has left by itself."""
    run("members", "remove", AGENCY, *governed.as_organisation())
    run("proposals", "agree", "1", *governed.as_organisation(LAKE))
    run("proposals", "agree", "1", *governed.as_organisation(FUND))
    run("members", "leave", *governed.as_organisation(AGENCY))
    are_ready(governed, 2, CITY, FUND)
    while AGENCY in run("members", "list", *governed.as_organisation()).stdout:
        for _ in range(50):
            governed.chain.tick()
    (row,) = shown(governed, "proposals", "list")
    assert row["waits for"] == "nothing: another change has made it impossible"


def test_who_has_left_can_come_back(governed: Town) -> None:
    """With new keys for the machine; the organisation has the name that it always had."""
    run("members", "leave", *governed.as_organisation(AGENCY))
    are_ready(governed, 1, CITY, FUND)
    while AGENCY in run("members", "list", *governed.as_organisation()).stdout:
        for _ in range(50):
            governed.chain.tick()
    old, card = governed.home(AGENCY), governed.folder / "machine.json"
    new = ["--home", governed.folder / "machine", "--organisation-keys", old / "keys"]
    run("member", "machine", old / "card.json", "--card", card, *new)
    run("members", "admit", card, *governed.as_organisation())
    (row,) = shown(governed, "proposals", "list")
    assert row["change"] == f"admit {AGENCY}"


@pytest.mark.parametrize(
    "words", [("members", "list"), ("members", "remove", AGENCY), ("proposals", "list"), ("proposals", "agree", "1")]
)
def test_a_chain_of_rules_1_needs_rules_2_first(town: Town, words: tuple[str, ...]) -> None:
    """One sentence, whatever was asked."""
    done = run(*words, *town.as_organisation(), expect=2)
    assert said(done).endswith("adopt version 2 first (see 'p2pledger chain upgrade status')")


def test_whose_records_a_proposal_waits_for_is_named(governed: Town) -> None:
    """G5: the table has as many holders as it takes, and one of them is to leave."""
    chain = governed.chain
    holders = tuple(seat.id for seat in governed.founding.validators.members)
    table = DepositTable(1, holders, tuple(hash32(f"box {one}") for one in range(4)), 4, Height(1), Millis(1))
    needs = TableUse(((1, 7),))
    organisation = governed.homes[0].card.organisation
    writes = {state_keys.deposit_table(1): encode(table), state_keys.table_use(organisation): encode(needs)}
    chain.state.apply(writes)
    chain._grow(writes)
    chain.tick()
    leaving = next(name for name in NAMES if name != governed.homes[0].card.name)
    done = run("members", "leave", *governed.as_organisation(leaving))
    assert f"these records: 7 of {governed.homes[0].card.name}. The change waits" in done.stderr
    (row,) = shown(governed, "proposals", "list")
    assert row["waits for"] == f"'record reseal' by {governed.homes[0].card.name}: 7 records"
