"""F-62: an event's id follows from what it says, and partners find the same one."""

import pytest

from p2pledger.applications.medicines.epcis.documents import read_document
from p2pledger.applications.medicines.epcis.event_hash import event_id, pre_hash, with_ids
from tests.support.health.medicine_samples import COOLED, FITTED, MADE, MIXED, ORDERED, PACKED, SENT, document


@pytest.mark.parametrize(
    ("event", "digest"),
    [
        (MADE, "d7e09101bf35b9c8f36338e115a29882b7205abc2633217ded546712f01fec74"),
        (PACKED, "e02276edf10b1b0ac034c47e95eb6a957ce1066008304a99de8a92a4e06f9a97"),
        (SENT, "01d24ab4fd7f100b42cb75adb05cc37d99890bbe2182117048c2589f190f4366"),
        (COOLED, "269807093be870bd8b5446b50e6b758c0dbde1aa918038a97b03b7980d545327"),
        (MIXED, "f0866126a2ebb22c324f09716c3696d696f495be4f063b84f4adec2c336687ef"),
        (FITTED, "ff4ee0a7ec6203ff73b3d5e53b3a52cf88fa69f384b6128850b3aeb51e63bfbb"),
    ],
    ids=["made", "packed", "sent", "cooled", "mixed", "fitted"],
)
def test_ids_are_those_of_the_reference(event: dict[str, object], digest: str) -> None:
    """The digests are what epcis-event-hash-generator 1.9.3 has made of the same events."""
    (read,) = read_document(document(event))
    assert event_id(read) == f"ni:///sha-256;{digest}?ver=CBV2.0"


def test_an_order_needs_no_type() -> None:
    """The reference has no id for such an event."""
    (read,) = read_document(document(ORDERED))
    assert pre_hash(read).endswith("bizTransactionListbizTransaction=https://acme.example/po/1")


@pytest.mark.parametrize(
    "same",
    [
        {"eventTime": "2026-03-01T07:00:00Z"},
        {"bizStep": "https://ref.gs1.org/cbv/BizStep-commissioning"},
        {
            "epcList": [
                "https://shop.example/gtin/9504000054007/ser/S-2?17=291231",
                "urn:epc:id:sgtin:9504000.005400.S-1",
            ]
        },
        {"eventID": "urn:uuid:404d95fc-9457-4a51-bd6a-0bba133845a8", "recordTime": "2026-03-01T09:00:00Z"},
        {"rdfs:comment": "for people"},
    ],
)
def test_one_event_has_one_id(same: dict[str, object]) -> None:
    """However it is spelled, and whatever is said about it later."""
    assert event_id(*read_document(document(MADE | same))) == event_id(*read_document(document(MADE)))


def test_events_get_their_ids() -> None:
    """And who was named by another one is named by the new one."""
    right = "urn:uuid:404d95fc-9457-4a51-bd6a-0bba133845a8"
    events = with_ids(read_document(document(MADE, PACKED | {"eventID": right}, FITTED)))
    assert [one.event_id for one in events] == [event_id(one) for one in events]
    declared = events[2].error_declaration
    assert declared is not None and declared.corrective_event_ids == (events[1].event_id,)


def test_a_time_is_rounded_into_the_next_second() -> None:
    (read,) = read_document(document(MADE | {"eventTime": "2026-12-31T23:59:59.9996Z"}))
    assert "eventTime=2027-01-01T00:00:00.000Z" in pre_hash(read)


@pytest.mark.parametrize(
    ("written", "hashed"),
    [("2026-03-01T24:00:00Z", "2026-03-01T24:00:00Z"), ("2026-03-01T08:00:00+01:60", "2026-03-01T06:00:00.000Z")],
)
def test_an_odd_time_is_hashed_as_release_0_4_0_hashed_it(written: str, hashed: str) -> None:
    """Python's own parser reads these times differently from one version to the next."""
    sensor = {"sensorMetadata": {"time": written}, "sensorReport": [{"type": "Temperature", "value": 5}]}
    (read,) = read_document(document({**COOLED, "sensorElementList": [sensor]}))
    assert f"sensorMetadatatime={hashed}" in pre_hash(read)
