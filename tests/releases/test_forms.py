"""What released programs decode keeps its form, and new events keep out of their way."""

from pathlib import Path
from typing import get_args

import pytest

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.health import event_topics
from p2pledger.health.event_versions import EVENT_TAGS
from p2pledger.health.registry import AnyEvent
from p2pledger.network.client_version import declaring_nonce
from tests.releases.forms import forms

RELEASED_TOPICS = {
    "access",
    "consent",
    "break-glass",
    "recovery",
    "release",
    "erasure",
    "integrity",
    "contract",
    "consent-settings",
}
NEVER_READ = set[str]()
"""Records that accept new values, none of which reaches a released program."""


@pytest.mark.slow
def test_no_released_reply_event_or_state_value_has_changed_its_form() -> None:
    """Even a further field, literal or union member makes a released program reject the whole value."""
    present = {line.split()[0] for line in forms()}
    released = [line.split() for line in Path(__file__).with_name("forms.txt").read_text().splitlines()]
    changed = [name for digest, name in released if digest not in present and name not in NEVER_READ]
    assert not changed, "leave these as they are; put what is new into a new record, under a new tag or state key"


def test_new_events_have_new_topics() -> None:
    """A program that moves to this library must not meet unknown events under the topics that it asks for."""
    new = [kind for kind in get_args(AnyEvent) if kind.__struct_config__.tag not in EVENT_TAGS[max(EVENT_TAGS)]]
    assert not [kind.__name__ for kind in new if RELEASED_TOPICS.intersection(event_topics._TOPICS.get(kind, ()))]


def test_the_portal_declares_the_newest_protocol_version() -> None:
    session = (Path(__file__).parents[2] / "web" / "src" / "core" / "session.ts").read_text()
    assert declaring_nonce(b"") == b"p2pl/v" + bytes([0, PROTOCOL_VERSION])
    assert f"concat(utf8('p2pl/v'), Uint8Array.of(0, {PROTOCOL_VERSION}))" in session
