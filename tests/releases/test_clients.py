"""Commands and libraries of every release since 0.2.0 work with new nodes, after everything new has been used."""

import json
from collections.abc import Iterator

import pytest

from p2pledger.health.access.contracts import AccessDecided
from p2pledger.health.event_versions import EVENT_TAGS
from tests.releases import feeds
from tests.releases.commands import READING, Command
from tests.releases.consortium import Consortium, running
from tests.releases.programs import COMMITS
from tests.releases.steps.enrolment import PAPER_PATIENT
from tests.releases.steps.records import RELEASED_ACCESS

pytestmark = [pytest.mark.process, pytest.mark.extended("releases"), pytest.mark.timeout(900)]
each_release = pytest.mark.parametrize("release", COMMITS)
UPGRADE = "upgrade this program"


@pytest.fixture(scope="module")
def consortium(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Consortium]:
    with running(tmp_path_factory.mktemp("open"), is_locked=False) as made:
        yield made


@pytest.mark.parametrize(
    ("release", "command"), [(name, one) for name in COMMITS for one in READING if one.since <= name], ids=str
)
def test_a_command_that_reads_works(consortium: Consortium, release: str, command: Command) -> None:
    result = command.run(consortium, release)
    assert result.status == 0, result.err
    assert command.shows in result.out


@each_release
def test_a_member_gets_every_event_that_its_release_knows(consortium: Consortium, release: str) -> None:
    feeds.check(consortium, release, feeds.TOPICS[release])


@each_release
def test_a_subscriber_with_several_nodes_gets_a_paper_patients_events(consortium: Consortium, release: str) -> None:
    """The releases send the same subscription here, one after the other."""
    feeds.check(consortium, release, ("access", "consent"), PAPER_PATIENT, nodes=2)


def test_both_releases_can_start_at_an_event_that_only_one_of_them_knows(consortium: Consortium) -> None:
    first = next(one.executed.receipt.height for one in consortium.chain.done if "Desk" in repr(one.operations))
    for release in ("0.3.0", "0.3.0", "0.3.0", "0.2.0", "0.3.0"):
        feeds.check(consortium, release, ("recovery",), first=first)


@pytest.mark.parametrize(("release", "version"), [("0.2.0", 2), ("0.3.0", 3), ("0.4.0", 4), ("0.5.0", 4)])
def test_blocks_have_every_event_that_the_release_knows(consortium: Consortium, release: str, version: int) -> None:
    events = feeds.events_of(consortium, release)
    tags = consortium.library(release, "read_blocks", consortium.chain.height)
    assert tags == [one.tag for one in events if one.topics is not None]
    assert set(tags) <= EVENT_TAGS[version]


@each_release
def test_every_log_is_verified_or_the_reader_is_told_to_upgrade(consortium: Consortium, release: str) -> None:
    decisions = [event for one in consortium.chain.done for event in one.events if isinstance(event, AccessDecided)]
    for pid in {one.pid for one in decisions}:
        own, found = [one for one in decisions if one.pid == pid], consortium.library(release, "read_log", pid.hex())
        if release == "0.2.0" and any(one.basis == "paper" for one in own):
            assert UPGRADE in found["refused"]
        else:
            assert found[: len(own)] == [one.access_id.hex() for one in own]


@pytest.mark.parametrize("words", ["show organs", "events organs --from 1:0 --count 2", "call organs withdraw"])
def test_the_third_release_is_told_to_upgrade_for_a_contract_of_the_second_language(
    consortium: Consortium, words: str
) -> None:
    result = Command("City", f"contract {words}").run(consortium, "0.3.0")
    assert (result.status, UPGRADE in result.err) == (4, True), result.err


def test_an_expired_access_is_not_held_against_its_validator(consortium: Consortium) -> None:
    access, pid = RELEASED_ACCESS.hex(), consortium.chain.people["ann"].did.hex()
    assert UPGRADE in consortium.library("0.2.0", "audit_release", access)["refused"]
    assert consortium.library("0.3.0", "audit_release", access, pid) == "reported"


@each_release
def test_a_new_patient_consents_and_a_doctor_reads_her_record(consortium: Consortium, release: str) -> None:
    """She also grants a consent with a condition, which must not stop commands that show no record."""
    run, folder, name = consortium.releases[release].must, consortium.folder / f"visit-{release}", f"new {release}"
    city, patient, doctor = consortium.acting("City"), consortium.acting(name), consortium.acting("doctor")
    folder.mkdir()
    run("identity", "register", "--kind=patient", f"--to={folder / 'draft'}", *patient)
    run("tx", "sign", folder / "draft", f"--to={folder / 'signed'}", *city)
    pid = run("tx", "submit", folder / "signed", "--output=json", *city).data["events"][0]["did"]
    terms = [f"--actor=person:{consortium.chain.people['doctor'].did.hex()}", "--purpose=TREAT", "--everything"]
    run("consent", "grant", *terms, "--for=1d", f"--to={folder / 'consent'}", *patient)
    newer = consortium.releases["0.3.0"].must
    newer("consent", "grant", *terms, "--for=1d", "--condition=window,hours=1", f"--to={folder / 'window'}", *patient)
    (folder / "card").write_text(run("wallet", "card", *patient).out)
    entry = {"fullUrl": "http://localhost/fhir/Patient/new", "resource": {"resourceType": "Patient", "id": "new"}}
    (folder / "chart").write_text(json.dumps({"resourceType": "Bundle", "type": "collection", "entry": [entry]}))
    run("record", "ingest", folder / "chart", f"--patient={folder / 'card'}", *city)
    run("record", "index", pid, f"--to={folder / 'index'}", *city)
    wanted = [f"--index={folder / 'index'}", "--all", f"--card={folder / 'consent'}", "--purpose=TREAT"]
    assert '"Patient"' in run("record", "get", *wanted, *doctor, *city).out
    assert "ALLOWED" in run("audit", "log", *patient).out
