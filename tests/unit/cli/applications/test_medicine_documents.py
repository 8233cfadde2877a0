"""F-60, F-62: what a house's documents say happens on the chain, once, and each package's way comes out again."""

import inspect
import json
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from p2pledger.applications.medicines import client, trading
from p2pledger.applications.medicines.client import PackageNames
from p2pledger.applications.medicines.epcis.documents import read_document, write_document
from p2pledger.applications.medicines.epcis.event_hash import event_id
from p2pledger.applications.medicines.epcis.xml import read_xml, write_xml
from p2pledger.cli.applications import medicine, medicine_documents
from p2pledger.cli.common.connection import Connection
from p2pledger.cli.common.output import CommandContext
from p2pledger.health.medicines.contracts import ProductRegister
from p2pledger.health.medicines.stock import UnitStatus, search_contents, unit_of
from p2pledger.health.wire.medicine_api import GetPackContents, PackContentsReply
from p2pledger.home.config import Config
from p2pledger.home.layout import Layout
from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, InvalidInput, Refused, Unavailable
from p2pledger.wallet.keyring import OrganisationWallet
from tests.support.health.medicine_samples import CASE, COOLED, FITTED, MADE, PACKAGES, PACKED, SENT, document, event
from tests.support.health.medicines import CORNER, MAKER, Trade
from tests.support.ledger.ledger import id16, key

NAMES = PackageNames(b"n" * 32)
GTIN = "09504000054007"
FIRST, SECOND = (f"(01){GTIN}(21)S-{number}" for number in (1, 2))
LATER = {"eventTime": "2026-03-02T08:00:00+01:00"}
TAKEN = event("AggregationEvent", "receiving", action="OBSERVE", parentID=CASE, childEPCs=PACKAGES) | LATER
GIVEN = event("ObjectEvent", "dispensing", action="DELETE", epcList=PACKAGES[:1])
GIVEN |= {"eventTime": "2026-03-02T09:00:00+01:00"}


@dataclass(frozen=True, slots=True)
class House(Connection):
    """A member with its home, on the state itself."""

    name: str = ""
    trade: Any = None
    folder: Path = field(default_factory=Path)
    breaks_off: bool = False
    """After the chain has taken something, and before we hear of it."""

    def organisation(self) -> OrganisationWallet:
        return OrganisationWallet.of_seeds(id16(self.name), key(self.name).seed, key(f"box of {self.name}").seed)

    def home(self) -> Any:
        return SimpleNamespace(layout=Layout(self.folder), config=Config())

    def time_ms(self, account: SigningKey) -> int:
        return int(self.trade.now_ms)

    def ask(self, account: SigningKey, work: Callable[[Any], Awaitable[Any]]) -> Any:
        async def current(wanted: bytes) -> bytes | None:
            found: bytes | None = self.trade.state.get(wanted)
            return found

        async def told(request: GetPackContents, _: type) -> PackContentsReply:
            page = search_contents(request.packs, request.kind, self.trade.state, request.after)
            return PackContentsReply(request.id, *page)

        async def submit(*operations: Record) -> None:
            code = self.trade.submit(account, *operations)
            if code != Code.OK:
                raise Refused(code)
            if self.breaks_off:
                raise Unavailable("the line is dead")

        return trio.run(work, SimpleNamespace(current=current, submit=submit, ask_unverified=told))

    def captures(self, data: bytes, **options: Any) -> None:
        file = self.folder / "document"
        file.write_bytes(data)
        given: Mapping[str, Any] = {"pack": None, "to": None, "units": None, "tell": (), "keep_only": False} | options
        inspect.unwrap(medicine_documents.capture.callback)(self, file, **given)

    def writes(self, code: str, xml: bool = False) -> None:
        inspect.unwrap(medicine_documents.document.callback)(self, code, xml)


@pytest.fixture
def houses(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, House]:
    """A maker and a pharmacy."""
    monkeypatch.setattr(trading, "package_names", lambda _: NAMES)
    monkeypatch.setattr(client, "KEYS_PER_PERIOD", 1)
    trade = Trade()
    trade.does(MAKER, ProductRegister(NAMES.product(GTIN)))
    found = {}
    for name in ("Maker", "Corner"):
        (tmp_path / name).mkdir()
        found[name] = House(CommandContext("", "jsonl"), None, (), None, None, [], [], [], name, trade, tmp_path / name)
    return found


def fate(house: House, serial: str) -> UnitStatus:
    unit = unit_of(NAMES.unit(GTIN, serial), house.trade.state)
    assert unit is not None
    return unit.fate


def results(capsys: pytest.CaptureFixture[str]) -> list[str]:
    return [json.loads(line)["result"] for line in capsys.readouterr().out.splitlines()]


def test_a_package_goes_its_way_by_documents(houses: dict[str, House], capsys: pytest.CaptureFixture[str]) -> None:
    """From its maker, who sends XML, to a patient; the pharmacy has the whole way, and each event once."""
    maker, corner = houses["Maker"], houses["Corner"]
    made = write_xml(read_document(document(MADE, PACKED, SENT)), "2026-03-01T09:00:00Z")
    maker.captures(made, to=CORNER.public)
    assert results(capsys) == ["on the chain"] * 3
    corner.captures(made, keep_only=True)
    corner.captures(document(TAKEN, GIVEN, COOLED))
    assert results(capsys) == ["kept"] * 4 + ["on the chain"] * 2
    assert (fate(corner, "S-1"), fate(corner, "S-2")) == (UnitStatus.DISPENSED, UnitStatus.THERE)
    corner.captures(document(GIVEN))
    assert results(capsys) == ["known before"]

    corner.writes(FIRST)
    way = read_document(capsys.readouterr().out.encode())
    assert [one.biz_step for one in way if one.biz_step != "sensor_reporting"] == [
        "commissioning",
        "packing",
        "shipping",
        "receiving",
        "dispensing",
    ]
    assert [one.event_id for one in way] == [event_id(one) for one in way]
    maker.writes(SECOND, xml=True)
    assert len(read_xml(capsys.readouterr().out.encode())) == 3


def test_a_second_dispense_is_refused_and_can_be_seen(houses: dict[str, House]) -> None:
    """Another event about the same number is no repetition of the first."""
    maker, corner = houses["Maker"], houses["Corner"]
    maker.captures(document(MADE, PACKED, SENT), to=CORNER.public)
    corner.captures(document(TAKEN, GIVEN))
    with pytest.raises(Refused, match="E_UNIT_GONE"):
        corner.captures(document(GIVEN | {"eventTime": "2026-03-03T08:00:00+01:00"}))


def test_a_document_goes_on_where_it_was_refused(houses: dict[str, House], capsys: pytest.CaptureFixture[str]) -> None:
    """Two cases are sent in one event, and the chain has no second one at first."""
    maker, other = houses["Maker"], "urn:epc:id:sscc:0614141.1234567891"
    more = MADE | {"epcList": ["urn:epc:id:sgtin:9504000.005400.S-3"]}
    sent = document(SENT | {"epcList": [CASE, other]})
    maker.captures(document(MADE, PACKED))
    with pytest.raises(Refused, match="E_NOT_FOUND"):
        maker.captures(sent, to=CORNER.public)
    maker.captures(document(more), pack="106141412345678915")
    capsys.readouterr()
    maker.captures(sent, to=CORNER.public)
    assert results(capsys) == ["on the chain"]


def test_what_broke_off_is_found_on_the_chain(houses: dict[str, House], capsys: pytest.CaptureFixture[str]) -> None:
    """Each step was taken, and nobody heard of it: the next try goes on behind it."""
    other = "urn:epc:id:sscc:0614141.1234567891"
    third = MADE | {"epcList": ["urn:epc:id:sgtin:9504000.005400.S-3"]}
    houses["Maker"].captures(document(third), pack="106141412345678915")
    steps = {
        "Maker": (
            MADE,
            event("AggregationEvent", "packing", action="ADD", parentID=CASE, childEPCs=[other]),
            SENT,
            SENT | {"bizStep": "void_shipping"},
            SENT | LATER,
        ),
        "Corner": (
            SENT | LATER | {"bizStep": "receiving"},
            GIVEN,
            event("ObjectEvent", "destroying", action="DELETE", epcList=PACKAGES[1:]),
        ),
    }
    for name, events in steps.items():
        for one in events:
            options = {"pack": "106141412345678908", "to": CORNER.public, "units": 3}
            with pytest.raises(Unavailable):
                replace(houses[name], breaks_off=True).captures(document(one), **options)
            capsys.readouterr()
            houses[name].captures(document(one), **options)
            assert results(capsys) == ["on the chain"]
    assert (fate(houses["Corner"], "S-1"), fate(houses["Corner"], "S-2")) == (
        UnitStatus.DISPENSED,
        UnitStatus.DESTROYED,
    )


def test_packages_move_between_packs(houses: dict[str, House], capsys: pytest.CaptureFixture[str]) -> None:
    """And a pack's later events are no longer theirs."""
    maker, other = houses["Maker"], "urn:epc:id:sscc:0614141.1234567891"
    repacked = PACKED | LATER | {"parentID": other, "childEPCs": PACKAGES[:1]}
    maker.captures(document(MADE, PACKED))
    maker.captures(document(repacked))
    maker.captures(document(SENT | {"eventTime": "2026-03-03T08:00:00Z"}), to=CORNER.public)
    capsys.readouterr()
    for code, steps in (
        (FIRST, ["commissioning", "packing", "packing"]),
        (SECOND, ["commissioning", "packing", "shipping"]),
    ):
        maker.writes(code)
        assert [one.biz_step for one in read_document(capsys.readouterr().out.encode())] == steps


def test_what_was_an_error_changes_nothing(houses: dict[str, House], capsys: pytest.CaptureFixture[str]) -> None:
    """The correction is another event."""
    maker = houses["Maker"]
    maker.captures(document(MADE | {"errorDeclaration": FITTED["errorDeclaration"]}, COOLED))
    assert results(capsys) == ["kept", "kept"]
    assert unit_of(NAMES.unit(GTIN, "S-1"), maker.trade.state) is None


@pytest.mark.parametrize(
    ("said", "told"),
    [
        (MADE, "event 1, commissioning: no event says in which case S-1 is: name it with --pack"),
        (SENT, "event 1, shipping: name the receiver's address with --to"),
        (SENT | {"epcList": PACKAGES}, "event 1, shipping: only cases and pallets change hands"),
        (SENT | {"bizStep": "receiving"}, "event 1, receiving: .* say with --units how many"),
        (
            GIVEN | {"epcList": ["urn:epc:idpat:sgtin:9504000.005400.*"]},
            "event 1, dispensing: the ledger tracks packages by SGTIN",
        ),
        (GIVEN | {"epcList": ["https://a.example/01/09504000054008/21/1"]}, "event 1, dispensing: .*wrong check digit"),
        (PACKED | {"parentID": PACKAGES[0]}, "event 1, packing: .* is both the parent and one of its children"),
    ],
)
def test_what_the_chain_needs_to_know_is_asked_for(houses: dict[str, House], said: dict[str, Any], told: str) -> None:
    """Before anything is done."""
    with pytest.raises(InvalidInput, match=told):
        houses["Maker"].captures(document(said))


def test_a_lot_is_needed(houses: dict[str, House]) -> None:
    with pytest.raises(InvalidInput, match="event 1, commissioning: ilmd has no cbvmda:lotNumber"):
        houses["Maker"].captures(document(MADE | {"ilmd": {}}, PACKED))


def test_nothing_of_it_lies_open_in_the_home(houses: dict[str, House]) -> None:
    maker = houses["Maker"]
    maker.captures(write_document(read_document(document(MADE, PACKED)), "2026-03-01T09:00:00Z"))
    table = maker.home().layout.office_tables.read_bytes()
    assert b"S-1" not in table and GTIN.encode() not in table


def test_the_counter_tells_copies_apart(houses: dict[str, House]) -> None:
    """F-61: two packages with one number, one with a later date printed on it, one that another house gave out."""
    maker, corner, dispense = houses["Maker"], houses["Corner"], inspect.unwrap(medicine.dispense.callback)
    maker.captures(document(MADE, PACKED, SENT), to=CORNER.public)
    corner.captures(document(TAKEN))
    with pytest.raises(InvalidInput, match="the same serial number"):
        dispense(corner, (FIRST, FIRST))
    with pytest.raises(Refused, match="E_UNKNOWN_UNIT"):
        dispense(corner, (SECOND, f"{FIRST}(17)351231"))
    dispense(corner, (FIRST, SECOND))
    with pytest.raises(Refused, match="E_UNIT_GONE"):
        dispense(maker, (FIRST,))
    with pytest.raises(Refused, match="E_UNIT_GONE"):
        maker.captures(document(GIVEN))


def test_documents_are_judged_without_a_home(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """A refused one does not hide those after it."""
    (tmp_path / "bad").write_bytes(document(FITTED | {"errorDeclaration": {"declarationTime": "2026-02-31T08:00:00Z"}}))
    (tmp_path / "good").write_bytes(document(MADE))
    with pytest.raises(InvalidInput, match="1 of 2"):
        inspect.unwrap(medicine_documents.validate.callback)(CommandContext("", "json"), sorted(tmp_path.iterdir()))
    bad, good = json.loads(capsys.readouterr().out)
    assert "errorDeclaration" in bad["refused"] and good["id"] == event_id(*read_document(document(MADE)))
