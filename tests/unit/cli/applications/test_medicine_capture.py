"""Captured events change the ledger as EPCIS and the Core Business Vocabulary define them, or are refused by name."""

import inspect
import json
from dataclasses import replace
from itertools import count
from typing import Any

import pytest

from p2pledger.applications.medicines import event_store
from p2pledger.applications.medicines.capture_setup import tables
from p2pledger.applications.medicines.epcis.documents import CONTEXT, read_document
from p2pledger.applications.medicines.epcis.event_hash import event_id
from p2pledger.applications.medicines.epcis.identifiers import check_digit
from p2pledger.cli.applications import medicine
from p2pledger.health.medicines import stock
from p2pledger.health.medicines.stock import UnitStatus
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput, Refused, Unavailable
from tests.support.health.medicine_samples import document
from tests.support.health.medicines import CORNER, MARKET
from tests.unit.cli.applications import test_medicine_documents
from tests.unit.cli.applications.test_medicine_documents import GTIN, NAMES, House, fate

pytestmark = pytest.mark.slow
houses = test_medicine_documents.houses
_seconds = count()


def sscc(number: int) -> str:
    digits = f"09504000{number:09}"
    return digits + check_digit(digits)


def package(serial: str) -> str:
    return f"https://id.gs1.org/01/{GTIN}/21/{serial}"


CASE, OTHER_CASE, PALLET = (f"https://id.gs1.org/00/{sscc(number)}" for number in (1, 2, 3))
SGTIN_CASE = "urn:epc:id:sgtin:9504000.505400.77"
A, B, C, D = map(package, "ABCD")
LOT = {"cbvmda:lotNumber": "007", "cbvmda:itemExpirationDate": "2040-12-31"}
THERE, HELD, DISPENSED, DESTROYED, INACTIVE = UnitStatus


def event(kind: str, action: str | None, step: str | None, **fields: Any) -> dict[str, Any]:
    """Return an event that is later than all that were made before."""
    minute, second = divmod(next(_seconds) % 3600, 60)
    time = {"eventTime": f"2026-03-01T08:{minute:02}:{second:02}Z", "eventTimeZoneOffset": "+00:00"}
    return (
        {name: value for name, value in {"type": kind, "action": action, "bizStep": step}.items() if value}
        | time
        | fields
    )


def seen(action: str, step: str | None, *epcs: str, **fields: Any) -> dict[str, Any]:
    return event("ObjectEvent", action, step, epcList=epcs, **fields)


def packed(parent: str, *children: str, step: str | None = "packing", action: str = "ADD") -> dict[str, Any]:
    return event("AggregationEvent", action, step, parentID=parent, childEPCs=children)


def unpacked(parent: str, *children: str) -> dict[str, Any]:
    return packed(parent, *children, step="unpacking", action="DELETE")


def declared(original: dict[str, Any], reason: str = "did_not_occur", **more: Any) -> dict[str, Any]:
    return original | {"errorDeclaration": {"declarationTime": "2026-03-02T08:00:00Z", "reason": reason, **more}}


def production() -> list[dict[str, Any]]:
    """Return a manufacturer's usual events: A and B in one case, C and D in another, and both on a pallet."""
    return [
        seen("ADD", "commissioning", A, B, C, D, ilmd=LOT, disposition="active"),
        seen("ADD", "commissioning", CASE, PALLET),
        seen("ADD", "commissioning", SGTIN_CASE, ilmd=LOT),
        packed(CASE, A, B),
        packed(SGTIN_CASE, C, D),
        packed(PALLET, CASE, SGTIN_CASE),
    ]


@pytest.fixture
def maker(houses: dict[str, House], monkeypatch: pytest.MonkeyPatch) -> House:
    monkeypatch.setattr(stock, "SEARCH_ROWS_MAX", 3)  # so that listing a pack takes several pages
    houses["Maker"].captures(document(*production()))
    return houses["Maker"]


def fates(house: House) -> list[UnitStatus]:
    return [fate(house, serial) for serial in "ABCD"]


def pack(house: House, number: int) -> stock.Pack:
    found = stock.pack_of(NAMES.pack(sscc(number)), house.trade.state)
    assert found is not None
    return found


def test_a_pallet_is_built_shipped_received_and_dispensed(maker: House, houses: dict[str, House]) -> None:
    """The pharmacy has none of the manufacturer's events, and still dispenses a case by its label."""
    assert [pack(maker, 1).units, pack(maker, 3).units] == [2, 4]
    maker.captures(document(seen("OBSERVE", "shipping", CASE, PALLET, A)), to=CORNER.public)
    corner = houses["Corner"]
    corner.captures(document(packed(PALLET, CASE, step="receiving", action="OBSERVE")), units=4)
    corner.captures(document(seen("OBSERVE", "dispensing", SGTIN_CASE)))
    assert fates(corner) == [THERE, THERE, DISPENSED, DISPENSED]
    with pytest.raises(Refused, match=r"E_UNIT_GONE: event 1, dispensing: .* no packages left"):
        corner.captures(document(seen("OBSERVE", "dispensing", SGTIN_CASE)))
    for copy in (f"{A}?17=451231", A.replace("/21/", "/10/7/21/")):
        with pytest.raises(Refused, match=r"E_UNKNOWN_UNIT: .* lot or expiry date"):
            corner.captures(document(seen("OBSERVE", "dispensing", copy)))
    for _ in range(2):
        corner.captures(document(seen("OBSERVE", "dispensing", f"{A}?17=401231", disposition="partially_dispensed")))
    assert fate(corner, "A") is DISPENSED
    with pytest.raises(Refused, match="E_NOT_OWNER"):
        maker.captures(document(seen("DELETE", "destroying", CASE)))


def test_a_package_rejected_on_the_line_needs_no_case(houses: dict[str, House]) -> None:
    made = seen("ADD", "commissioning", A, B, ilmd=LOT)
    houses["Maker"].captures(document(made, seen("DELETE", "decommissioning", B), packed(CASE, A)))
    assert (fate(houses["Maker"], "B"), pack(houses["Maker"], 1).units) == (INACTIVE, 1)


def test_events_with_one_time_may_list_commissioning_last(houses: dict[str, House]) -> None:
    events = [one | {"eventTime": "2026-03-01T08:00:00Z"} for one in reversed(production())]
    houses["Maker"].captures(document(*events))
    assert pack(houses["Maker"], 3).units == 4


@pytest.mark.parametrize(
    ("action", "step", "more", "expected"),
    [
        ("DELETE", "destroying", {"disposition": "destroyed"}, DESTROYED),
        ("DELETE", "decommissioning", {"disposition": "inactive"}, INACTIVE),
        ("OBSERVE", "https://acme.example/burning", {"disposition": "destroyed"}, DESTROYED),
        ("OBSERVE", "inspecting", {"persistentDisposition": {"set": ["stolen"]}}, HELD),
        ("DELETE", None, {}, INACTIVE),
    ],
)
def test_an_event_on_a_pallet_reaches_every_package(
    maker: House, action: str, step: str | None, more: dict[str, Any], expected: UnitStatus
) -> None:
    maker.captures(document(seen(action, step, PALLET, A, **more)))
    assert fates(maker) == [expected] * 4


@pytest.mark.parametrize(
    ("unpacking", "expected"),
    [
        (lambda: unpacked(CASE, A), [THERE, DESTROYED, DESTROYED, DESTROYED]),
        (lambda: unpacked(CASE), [THERE, THERE, DESTROYED, DESTROYED]),
        (lambda: unpacked(PALLET, SGTIN_CASE), [DESTROYED, DESTROYED, THERE, THERE]),
        (lambda: unpacked(PALLET), [THERE] * 4),
        (lambda: packed(OTHER_CASE, B, step=None), [DESTROYED, THERE, DESTROYED, DESTROYED]),
        (lambda: packed(CASE, A, step="decommissioning", action="DELETE"), [INACTIVE, DESTROYED, DESTROYED, DESTROYED]),
    ],
)
def test_what_was_taken_out_does_not_share_the_fate_of_the_pallet(
    maker: House, unpacking: Any, expected: list[UnitStatus]
) -> None:
    maker.captures(document(unpacking(), seen("DELETE", "destroying", PALLET)))
    assert fates(maker) == expected


def test_the_history_of_a_package_ends_when_its_case_is_emptied(
    maker: House, capsys: pytest.CaptureFixture[str]
) -> None:
    wrong = packed(OTHER_CASE, A)
    maker.captures(document(wrong, declared(wrong), unpacked(CASE), seen("DELETE", "destroying", CASE)))
    capsys.readouterr()
    maker.writes(A)
    steps = [one.biz_step for one in read_document(capsys.readouterr().out.encode())]
    assert steps == ["commissioning", *["packing"] * 4, "unpacking"]


@pytest.mark.parametrize(
    ("wrong", "message"),
    [
        (lambda: unpacked(CASE, C), "E_STATE: event 1, unpacking: .* is not inside"),
        (lambda: seen("OBSERVE", "shipping", CASE, C), "E_STATE: .* is not inside"),
        (lambda: seen("OBSERVE", "shipping", CASE), "E_STATE: .* is inside another pack"),
        (lambda: seen("DELETE", "destroying", A, OTHER_CASE), f"E_NOT_FOUND: .* {sscc(2)}"),
        (lambda: seen("DELETE", "destroying", A, package("Z")), "E_UNKNOWN_UNIT"),
        (lambda: seen("DELETE", "shipping", PALLET), "cannot follow this combination"),
        (lambda: seen("DELETE", "urn:epcglobal:cbv:bizstep:Destroying", A), "not one of its terms"),
        (lambda: seen("OBSERVE", "destroying", quantityList=[{"epcClass": package("")[:-4]}]), "which packages"),
        (lambda: event("TransformationEvent", None, None, inputEPCList=[A], outputEPCList=[B]), "used up"),
        (lambda: seen("ADD", None, A, ilmd=LOT | {"cbvmda:lotNumber": "L 1"}), "no barcode can carry"),
        (lambda: seen("ADD", None, A, ilmd=LOT | {"cbvmda:itemExpirationDate": "31.12.2040"}), "must be a date"),
        (lambda: seen("ADD", None, f"{A}?17=411231", ilmd=LOT), "different expiry date"),
    ],
)
def test_what_the_ledger_cannot_follow_is_refused_and_changes_nothing(maker: House, wrong: Any, message: str) -> None:
    with pytest.raises((InvalidInput, Refused), match=message):
        maker.captures(document(wrong()), to=CORNER.public, pack=sscc(2))
    assert fates(maker) == [THERE] * 4 and pack(maker, 3).to is None


def test_the_lot_is_read_under_any_prefix_and_from_transformations(houses: dict[str, House]) -> None:
    ilmd = {"m:lotNumber": "L(10)1", "m:itemExpirationDate": {"@value": "2140-12-31", "@type": "xsd:date"}}
    made = event("TransformationEvent", None, None, inputEPCList=["urn:acme:tank:7"], outputEPCList=["p:A"], ilmd=ilmd)
    context = [CONTEXT, {"m": {"@id": "urn:epcglobal:cbv:mda:", "@prefix": True}, "p": package("")}]
    houses["Maker"].captures(document(made, context=context), pack=sscc(1))
    lot = stock.lot_of(NAMES.lot(GTIN, "L(10)1"), houses["Maker"].trade.state)
    assert lot is not None and lot.expires_ms == 5_396_284_800_000 and fate(houses["Maker"], "A") is THERE


def test_two_lots_with_the_same_hash_are_not_the_same_event(houses: dict[str, House]) -> None:
    made = seen("ADD", "commissioning", A, ilmd=LOT)
    with pytest.raises(Refused, match=r"E_DUP: event 2, .* the lot 007"):
        houses["Maker"].captures(document(made, made | {"ilmd": LOT | {"cbvmda:lotNumber": "7"}}), pack=sscc(1))


def test_a_recalled_class_recalls_the_lot(maker: House) -> None:
    lots = [{"epcClass": "urn:epc:class:lgtin:9504000.005400.007"}]
    maker.captures(document(seen("OBSERVE", "holding", quantityList=lots, disposition="recalled")))
    lot = stock.lot_of(NAMES.lot(GTIN, "007"), maker.trade.state)
    assert lot is not None and lot.is_recalled


def test_shipments_go_to_their_own_destinations(maker: House) -> None:
    glns = {"0614141000012": CORNER, "0614141000029": MARKET}
    events = [unpacked(PALLET, CASE)] + [
        seen(
            "OBSERVE",
            "shipping",
            what,
            destinationList=[{"type": "location", "destination": f"https://id.gs1.org/414/{gln}"}],
        )
        for what, gln in zip((CASE, PALLET), glns, strict=True)
    ]
    with pytest.raises(InvalidInput, match=r"event 3, shipping: .* several destinations"):
        maker.captures(document(*events), to=CORNER.public)
    partners = maker.folder / "partners.csv"
    partners.write_text("".join(f"{gln},{key.public.hex()}\n" for gln, key in glns.items()))
    maker.captures(document(*events), partners=partners)
    assert [pack(maker, 1).to, pack(maker, 3).to] == [CORNER.public, MARKET.public]


def test_an_interrupted_destruction_resumes(maker: House) -> None:
    destroyed = document(seen("DELETE", "destroying", CASE, C))
    with pytest.raises(Unavailable):
        replace(maker, breaks_off=True).captures(destroyed)
    maker.captures(destroyed)
    assert fates(maker) == [DESTROYED, DESTROYED, DESTROYED, THERE]


def test_commands_act_on_whole_packs(maker: House) -> None:
    put, hold, end = (inspect.unwrap(one.callback) for one in (medicine.put, medicine.hold, medicine.end))
    put(maker, sscc(1), sscc(4))
    with pytest.raises(Refused, match="E_STATE"):
        put(maker, sscc(1), sscc(4))
    hold(maker, (sscc(4), C), False)
    assert fates(maker) == [HELD, HELD, HELD, THERE]
    hold(maker, (sscc(1),), True)
    end(maker, (sscc(3),), "destroyed")
    assert fates(maker) == [THERE, THERE, DESTROYED, DESTROYED]


# Error declarations


@pytest.mark.parametrize("is_by_id", [False, True])
@pytest.mark.parametrize("is_one_document", [False, True])
def test_an_event_that_is_declared_an_error_is_not_carried_out(
    maker: House, is_one_document: bool, is_by_id: bool
) -> None:
    wrong = seen("DELETE", "destroying", A, eventID="urn:uuid:1")
    declaration = declared(wrong | {"disposition": "destroyed"} if is_by_id else wrong)
    for events in [(wrong, declaration)] if is_one_document else [(declaration,), (wrong,)]:
        maker.captures(document(*events))
    assert fates(maker) == [THERE] * 4


def test_a_declaration_stored_by_release_0_2_0_counts(
    houses: dict[str, House], capsys: pytest.CaptureFixture[str]
) -> None:
    """That release had no index of declarations, and accepted `ilmd` without a namespace."""
    maker, wrong = houses["Maker"], seen("ADD", "commissioning", A, ilmd=LOT, eventID="urn:uuid:1")
    stored = event_store.CapturedEvent((f"{GTIN} A",), document(declared(wrong) | {"ilmd": {"colour": "red"}}))
    row = f"{event_id(*read_document(document(wrong)))} 2026-03-02T08:00:00Z".encode()
    tables(maker).put("medicine events", {row: encode(stored)})
    maker.captures(document(wrong), pack=sscc(1))
    assert json.loads(capsys.readouterr().out)["note"] == "declared an error"
    maker.writes(A)
    assert '"colour": "red"' in capsys.readouterr().out


def test_a_later_declaration_undoes_shipping_and_packing(maker: House) -> None:
    wrong = [
        unpacked(PALLET, CASE),
        packed(OTHER_CASE, C),
        seen("OBSERVE", "shipping", OTHER_CASE, eventID="urn:uuid:1"),
    ]
    maker.captures(document(*wrong), to=CORNER.public)
    inexact = wrong[2] | {"disposition": "in_transit"}
    maker.captures(document(declared(wrong[0]), declared(wrong[1]), declared(inexact)))
    assert (pack(maker, 2).to, pack(maker, 2).units, pack(maker, 1).inside) == (None, 0, NAMES.pack(sscc(3)))


def test_a_later_declaration_of_a_final_step_is_refused_unless_the_correction_does_the_same(maker: House) -> None:
    wrong = seen("DELETE", "destroying", A)
    maker.captures(document(wrong))
    declaration = declared(wrong, "incorrect_data", correctiveEventIDs=["urn:uuid:2"])
    with pytest.raises(InvalidInput, match=r"event 1, destroying: .* cannot bring back .* --keep-only"):
        maker.captures(document(declaration, seen("DELETE", "destroying", B, eventID="urn:uuid:2")))
    later = seen("DELETE", "destroying", A, eventID="urn:uuid:2")
    maker.captures(document(declaration, later))
    assert fates(maker) == [DESTROYED, THERE, THERE, THERE]
    with pytest.raises(InvalidInput, match="cannot bring back"):
        maker.captures(document(declared(later)))
