"""Drafts name a member's current account key, also after `keys rotate`."""

import pytest

from tests.support.client.town import NAMES, Town, run, said

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def rotated(town: Town) -> Town:
    run("keys", "next", "--home", town.home())
    run("keys", "rotate", *town.as_organisation())
    return town


def test_a_registration_asks_the_node_for_the_sponsors_key(rotated: Town) -> None:
    assert rotated.enrol("online.wallet", "patient")


def test_a_draft_made_offline_is_refused_with_the_flag_that_helps(rotated: Town) -> None:
    wallet, draft = rotated.file("offline.wallet"), rotated.file("offline.draft")
    run("wallet", "init", wallet, "--no-passphrase")
    register = ["identity", "register", "--genesis", rotated.genesis, "--wallet", wallet, "--at", NAMES[0]]
    run(*register, "--to", draft)
    flag = said(run("tx", "sign", draft, *rotated.as_organisation(), expect=2)).split("add '")[1].split("'")[0].split()
    assert flag[0] == "--sponsor-key"
    run(*register, *flag, "--to", rotated.file("again.draft"))
    run("tx", "sign", rotated.file("again.draft"), *rotated.as_organisation(), "--to", rotated.file("signed"))
    run("tx", "submit", rotated.file("signed"), *rotated.as_organisation())
