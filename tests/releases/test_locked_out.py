"""After the votes whose results release 0.2.0 cannot verify, it is told to upgrade, and 0.3.0 notices nothing."""

from collections.abc import Iterator

import pytest

from tests.releases import feeds
from tests.releases.commands import READING, Command
from tests.releases.consortium import Consortium, running

pytestmark = [pytest.mark.process, pytest.mark.extended("releases"), pytest.mark.timeout(900)]
UPGRADE = "upgrade this program"


@pytest.fixture(scope="module")
def consortium(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Consortium]:
    with running(tmp_path_factory.mktemp("locked"), is_locked=True) as made:
        yield made


@pytest.mark.parametrize("command", READING, ids=str)
def test_a_command_of_the_third_release_works(consortium: Consortium, command: Command) -> None:
    result = command.run(consortium, "0.3.0")
    assert result.status == 0, result.err
    assert command.shows in result.out


@pytest.mark.parametrize("command", [one for one in READING if one.since == "0.2.0" and one.who == "City"], ids=str)
def test_a_command_of_the_second_release_works_or_says_to_upgrade(consortium: Consortium, command: Command) -> None:
    result = command.run(consortium, "0.2.0")
    if result.status:
        assert (result.status, UPGRADE in result.err) == (4, True), result.err
    else:
        assert command.shows in result.out


def test_the_third_release_gets_a_proven_receipt(consortium: Consortium) -> None:
    words = f"access request --pid {{paper}} --purpose TREAT --compartment {bytes(16).hex()}"
    result = Command("doctor", words).run(consortium, "0.3.0")
    assert (result.status, "ALLOWED" in result.out) == (0, True), result.err


def test_a_patient_of_the_second_release_is_told_to_upgrade(consortium: Consortium) -> None:
    result = Command("ann", "audit log").run(consortium, "0.2.0")
    assert (result.status, UPGRADE in result.err) == (4, True), result.err


def test_the_feed_goes_on_for_the_third_release_and_ends_with_the_reason_for_the_second(consortium: Consortium) -> None:
    feeds.check(consortium, "0.3.0", feeds.TOPICS["0.3.0"])
    last = consortium.chain.done[-1].executed.receipt.height
    assert UPGRADE in consortium.library("0.2.0", "follow", "access", "", last, 1)["refused"]
