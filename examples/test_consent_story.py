"""Consent stories, performed by a simulated consortium: `pytest examples/test_consent_story.py`."""

from p2pledger.primitives.errors import Code
from p2pledger.sim.consent_story import DAY_MS, ConsentStory
from p2pledger.sim.script import AfterSending, Crash


def test_a_node_that_missed_a_revocation_cannot_allow_the_access() -> None:
    with ConsentStory() as story:
        alice, doctor = story.patient(), story.practitioner()
        consent = story.grant(alice, doctor)
        assert story.read(doctor, alice) == Code.OK

        story.isolate(3)
        story.revoke(consent)
        request = story.ask(doctor, alice, node=3)  # Node 3 still believes in the consent.
        story.reconnect()
        story.play(AfterSending(2, "PREPARE"), Crash(2))

        assert request.decision() == Code.E_REVOKED
        assert [entry.decision for entry in story.log(alice)] == [Code.OK, Code.E_REVOKED]


def test_a_consent_covers_only_its_purpose_compartments_and_time() -> None:
    with ConsentStory() as story:
        alice, doctor = story.patient(), story.practitioner()
        story.grant(alice, doctor, compartments=["allergies"], valid_ms=DAY_MS)
        assert story.read(doctor, alice, compartments=["allergies"]) == Code.OK
        assert story.read(doctor, alice, compartments=["psychiatry"]) == Code.E_SCOPE
        assert story.read(doctor, alice, compartments=["allergies"], purpose="HRESCH") == Code.E_PURPOSE
        story.pass_time(2 * DAY_MS)
        assert story.read(doctor, alice, compartments=["allergies"]) == Code.E_EXPIRED
