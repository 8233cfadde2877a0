"""A program of an earlier release is shown only events that it can decode."""

from typing import get_args

import pytest
from msgspec.structs import replace

from p2pledger.health import event_versions
from p2pledger.health.access.contracts import AccessDecided
from p2pledger.health.consent.contracts import ConsentGranted
from p2pledger.health.consent.proxy_limits import ProxyLimited
from p2pledger.health.enrolment.contracts import PatientsEnrolled
from p2pledger.health.event_versions import EVENT_TAGS, event_for, events_for
from p2pledger.health.registry import AnyEvent
from p2pledger.primitives.codec import encode
from tests.support.ledger.ledger import hash32, id16

BY_PAPER = AccessDecided(id16("access"), id16("Ann"), 0, "paper", id16("form"), "TREAT", 1, hash32("line"))


@pytest.mark.parametrize(("version", "known"), [(1, 1), (2, 1), (3, 2), (4, 3)])
def test_events_of_later_versions_are_withheld(version, known):
    first, third = ConsentGranted(id16("consent"), id16("Ann")), PatientsEnrolled(id16("Berg"), 1)
    fourth = ProxyLimited(id16("Ann"), id16("son"), "withheld")
    events = tuple(map(encode, (first, third, fourth)))
    assert events_for(version, events) == events[:known]


@pytest.mark.parametrize(("version", "basis"), [(1, "consent"), (2, "consent"), (3, "paper"), (4, "paper")])
def test_a_paper_form_is_shown_as_a_consent_before_version_3(version, basis):
    assert event_for(version, encode(BY_PAPER)) == encode(replace(BY_PAPER, basis=basis))


def test_an_id_that_spells_paper_does_not_change_the_basis():
    data = encode(replace(BY_PAPER, access_id=encode("paper").ljust(16), basis="policy", consent_id=None))
    assert event_for(2, data) == data


@pytest.mark.parametrize(
    ("data", "tag"),
    [
        ("9114", 20),
        ("927f00", 127),
        ("9f14" + "00" * 14, 20),
        ("", None),
        ("91", None),
        ("9014", None),  # an empty array
        ("a014", None),  # an empty string
        ("8114", None),  # a map
        ("9180", None),  # an array that starts with a map
    ],
)
def test_a_tag_is_the_small_number_that_starts_a_short_array(data, tag):
    """In MessagePack, 0x90 to 0x9f start arrays of 0 to 15 items, and 0x00 to 0x7f are numbers."""
    assert event_versions._tag_of(bytes.fromhex(data)) == tag


def test_every_event_is_short_enough_for_its_tag_to_be_found():
    """A longer one would be withheld from the very release that introduced it, once the next is out."""
    for kind in get_args(AnyEvent):
        tag = kind.__struct_config__.tag
        assert event_versions._tag_of(encode((tag, *kind.__struct_fields__))) == tag, kind


def test_only_programs_newer_than_every_table_are_shown_an_unknown_event():
    unknown = encode((0,))
    assert [event_for(max(EVENT_TAGS) + ahead, unknown) for ahead in (0, 1)] == [None, unknown]
