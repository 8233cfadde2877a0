"""What ADT messages change in the patient registry, and how they are acknowledged."""

from datetime import date
from types import SimpleNamespace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from p2pledger.custodian.adt.acknowledgement import acknowledgement
from p2pledger.custodian.adt.changes import changes_of
from p2pledger.custodian.adt.message import MessageRefused, decode_message, read_header
from p2pledger.custodian.adt.mllp import Frame
from p2pledger.custodian.adt.refusals import refused_messages
from p2pledger.custodian.patients.index import PeopleTable
from p2pledger.health.enrolment.merges import PatientMerge, PatientSeparate
from p2pledger.home.config import AdtSection
from p2pledger.node.home.backup_mark import BackupMark, mark_as_copy
from p2pledger.primitives.errors import Code, Refused
from tests.support.custodian.adt_feed import MRN, NATIONAL, SYSTEMS, Feed, message, mrg, pid


@pytest.fixture
def feed(tmp_path):
    return Feed(tmp_path)


@pytest.mark.slow
async def test_an_admission_enrols_once_and_is_answered_to_its_sender(feed):
    admission = message("A01", pid("V1^^^CITY^VN~0042^^^CITY^MR~N9^^^&2.999.1&ISO^NI~5^^^OTHER^MR"), "ZBE|&&|\\")
    header, answer = await feed.send(admission)
    assert header[2:7] == ["LEDGER", "CITY", "HIS", "CITY", "20270115080000+0000"]
    assert (header[8], header[10:], answer) == ("ACK^A01^ACK", ["P", "2.5.1"], ["MSA", "AA", "77"])
    assert await feed.code(admission) == "AA"
    assert feed.count() == 1
    assert await feed.pid("0042") == await feed.pid("N9", NATIONAL)
    assert await feed.patients.enrol([(SYSTEMS["CITY"], "V1")]) != await feed.pid("0042"), "a visit number names nobody"


@pytest.mark.parametrize("event", ["A18", "A34", "A40", "A47"])
async def test_a_repeated_merge_does_not_undo_a_later_separation(tmp_path, event):
    feed, merge = Feed(tmp_path), message(event, pid("1"), mrg("2"))
    assert await feed.code(merge) == "AA"
    assert await feed.are_merged("1", "2")
    assert await feed.code(message("A37", pid("1"), pid("2"))) == "AA"
    restarted = Feed(tmp_path)
    assert await restarted.code(merge.replace("20270115080000", "20270116090000")) == "AA"
    assert not await restarted.are_merged("1", "2")
    assert await restarted.code(message(event, pid("1"), mrg("2"), msh10="78")) == "AA"
    assert await restarted.are_merged("1", "2")


async def test_a_control_id_that_is_used_again_does_not_hide_a_new_message(feed):
    assert await feed.code(message("A40", pid("1"), mrg("2"))) == "AA"
    assert await feed.code(message("A40", pid("3"), mrg("4"), pid("5"), "PD1|", mrg("6"))) == "AA"
    assert await feed.are_merged("3", "4")
    assert await feed.are_merged("5", "6")
    assert not await feed.are_merged("3", "5")


async def test_records_that_share_a_national_number_can_be_merged_and_updated(feed):
    both = "{}^^^CITY^MR~N9^^^&2.999.1&ISO^NI"
    assert await feed.code(message("A01", pid(both.format(2)))) == "AA"
    assert await feed.code(message("A01", pid("1"))) == "AA"
    assert await feed.code(message("A08", pid(both.format(1)))) == "AA"
    assert not await feed.are_merged("1", "2") and feed.reasons() == ["shared identifier"]
    assert await feed.code(message("A40", pid(both.format(1)), mrg(both.format(2)))) == "AA"
    assert await feed.are_merged("1", "2")
    assert await feed.code(message("A08", pid(both.format(1)))) == "AA" and feed.reasons() == []


ANNA, BERT = {"name": "Weber^Anna", "born": "19800314"}, {"name": "Roth^Bert", "born": "19550102"}
NI = "^^^&2.999.1&ISO^NI"


@pytest.mark.parametrize(
    ("national", "reasons"), [("999999999", []), ("000-00-0000", []), ("N7", ["shared identifier"])]
)
@pytest.mark.parametrize("form", ["{}^^^CITY^MR~{}" + NI, "{1}" + NI + "~{0}^^^CITY^MR"])
async def test_a_shared_number_joins_nobody(feed, national, reasons, form):
    assert await feed.code(message("A01", pid(form.format(1, national), **ANNA))) == "AA"
    assert await feed.code(message("A03", pid(form.format(2, national), indicator="Y", **BERT))) == "AA"
    assert await feed.pid("1") != await feed.pid("2") and feed.reasons() == reasons
    assert (await feed.is_deceased("1"), await feed.is_deceased("2")) == (False, True)
    assert await feed.code(message("A03", pid(national + NI, indicator="Y"))) in ("AE101", "AE205")
    assert not await feed.is_deceased("1")


async def test_a_death_under_a_mistyped_record_number_is_refused(feed):
    await feed.send(message("A01", pid("1", **ANNA)))
    assert await feed.code(message("A03", pid("1", indicator="Y", **BERT))) == "AE205"
    assert not await feed.is_deceased("1")


async def test_the_same_name_and_birth_go_to_the_review_list(feed):
    for number, name in (("1", "Müller^Anna"), ("2", "MULLER^ANNA"), ("3", "Müller^Berta")):
        await feed.send(message("A01", pid(number, name=name, born="19800314")))
    assert feed.reasons() == ["same name and birth"] and feed.count() == 3


async def test_a_correction_replaces_or_withdraws_an_identifier(feed):
    index = PeopleTable(feed.tables)
    for event, national, left in (("A01", "N1", ["N1"]), ("A08", "N2", ["N2"]), ("A08", '""', [])):
        assert await feed.code(message(event, pid(f"1^^^CITY^MR~{national}{NI}"))) == "AA"
        assert [value for system, value in index.all_identifiers(MRN, "1") if system == NATIONAL] == left


async def test_a_changed_national_number_merges_nobody(feed):
    await feed.send(message("A01", pid(f"2^^^CITY^MR~N2{NI}")))
    assert await feed.code(message("A47", pid(f"1^^^CITY^MR~N1{NI}"), mrg(f"1^^^CITY^MR~N2{NI}"))) == "AA"
    assert await feed.code(message("A47", pid(f"1^^^CITY^MR~N1{NI}"), mrg(f"N2{NI}"), msh10="78")) == "AE205"
    assert not await feed.are_merged("1", "2")


async def test_a_merge_can_retire_several_numbers(feed):
    for number in "23":
        await feed.send(message("A01", pid(number)))
    assert await feed.code(message("A40", pid("1^^^CITY~2^^^CITY"), mrg("2^^^CITY~3^^^CITY~4^^^CITY"))) == "AA"
    assert [await feed.are_merged("1", other) for other in "234"] == [True] * 3


async def test_a_separation_is_accepted_only_if_it_separates(feed):
    await feed.send(message("A40", pid("1"), mrg("2"), pid("3"), mrg("1")))
    await feed.send(message("A03", pid("3", indicator="Y")))
    assert await feed.code(message("A37", pid("3"), pid("2"))) == "AE205"
    assert await feed.code(message("A37", pid("1"), pid("2"))) == "AA"
    assert not await feed.are_merged("3", "2")
    assert [await feed.is_deceased(one) for one in "123"] == [True, False, True]


async def test_a_link_between_mother_and_child_is_refused_and_links_can_be_left_to_the_desk(tmp_path, feed):
    baby = "PID|2||2^^^CITY^MR" + "|" * 18 + "1"
    assert await feed.code(message("A24", pid("1"), baby)) == "AE199"
    careful = Feed(tmp_path, links_merge=False)
    assert await careful.code(message("A24", pid("1"), pid("2"))) == "AA"
    assert not await feed.are_merged("1", "2") and feed.reasons() == ["linked"]


async def test_too_many_merges_have_a_condition_of_their_own(feed):
    assert await feed.code(message("A40", pid("1"), mrg("~".join(f"{one}^^^CITY" for one in range(2, 18))))) == "AE199"
    assert feed.count() == 0


@pytest.mark.parametrize(
    ("died", "indicator", "is_deceased", "is_remarked"),
    [
        *((day, "", False, True) for day in ("19000101", "18991230", "20991231", "19790101", "20270230", "soon")),
        *(("", word, False, False) for word in ("U", "0", "No", "UNK")),
        ("", "maybe", False, True),
        ("19000101", "Y", True, True),
        ("202701", "U", True, False),
        ("20270115073000+0100", "J", True, False),
        ("20270115", "N", False, True),
    ],
)
async def test_only_a_possible_death_is_noted(feed, died, indicator, is_deceased, is_remarked):
    _, answer = await feed.send(message("A01", pid("1", died=died, indicator=indicator, **ANNA)))
    assert (answer[1], await feed.is_deceased("1")) == ("AA", is_deceased)
    assert (len(answer) > 3, [one.condition for one in refused_messages(feed.tables)]) == (
        is_remarked,
        [0] * is_remarked,
    )


async def test_a_death_is_withdrawn_only_by_a_new_correction(feed):
    alive = message("A08", pid("1", indicator="N"))
    for text, is_deceased in [
        (alive, False),
        (message("A03", pid("1", died="202701150730")), True),
        (alive, True),
        (message("A02", pid("1", died='""')), True),
        (message("A08", pid("1", died='""')), False),
        (message("A03", pid("1", indicator="Y")), True),
        (message("A02", pid("1", indicator="N")), True),
        (message("A08", pid("1", indicator="N"), msh10="78"), False),
        (message("A08", pid("1", died="00000000")), False),
        (message("A31", pid("1", indicator="y")), True),
    ]:
        assert await feed.code(text) == "AA"
        assert await feed.is_deceased("1") == is_deceased, text


@pytest.mark.parametrize(
    ("charset", "codec", "number"),
    [
        ("8859/1", "latin-1", "Ü1"),
        ("8859/15", "iso8859-15", "€1"),
        ("8859/5", "iso8859-5", "Ж1"),
        ("UNICODE UTF-8", "utf-8-sig", "Ü1"),
        ("", "utf-8", "Ü1"),
        ("latin1", "latin-1", "Ü1"),
        ("ISO8859-1", "latin-1", "Ü1"),
        ("WINDOWS-1250", "cp1250", "Ł1"),
        ("US-ASCII", "ascii", "A1"),
        ("OUR OWN", "ascii", "A1"),
        ("BIG-5", "big5", "許功弋1"),  # The second bytes are \ and |.
        ("GB 18030-2000", "gb18030", "東1"),
        ("~ISO IR87", "iso2022_jp", "宮本1"),
    ],
)
async def test_the_declared_character_set_is_used(feed, charset, codec, number):
    data = message("A01", pid(number, name=number), msh4=number, msh18=charset).encode(codec)
    reply = "\r".join(map("|".join, await feed.send(data))).encode("latin-1").decode(codec)
    assert f"|HIS|{number}|" in reply
    assert reply.endswith("MSA|AA|77")
    await feed.pid(number)


async def test_undeclared_bytes_matter_only_in_the_values_that_are_read(tmp_path, feed):
    assert await feed.code(message("A01", pid("1", name="Müller")).encode("latin-1")) == "AA"
    unreadable = message("A01", pid("Ü2")).encode("latin-1")
    assert await feed.code(unreadable) == "AE102"
    assert await Feed(tmp_path, charset="8859/1").code(unreadable) == "AA"
    await feed.pid("Ü2")


@pytest.mark.parametrize(
    ("text", "number"),
    [
        (message("A01", pid("a\\T\\b\\F\\\\E\\\\XC39C\\")), "a&b|\\Ü"),
        (message("A01", pid("1")).replace("\r", "\r\n"), "1"),
        (message("A01", pid("1")).replace("\r", "\n"), "1"),
        (message("A01", pid("1"), msh2="^~\\&#", msh12="2.8"), "1"),
        (message("A01", pid("1"), msh9="ADT", msh12="2.1"), "1"),
        (message("A01", "PID|1|1^^^CITY"), "1"),
        (message("A01", pid("1")).translate(str.maketrans("|^", "!$")), "1"),
        (message("A01", pid("1"), "OBX|1|ED|||" + "A" * 2**20), "1"),
        (message("A01", pid("1")).replace("\r", "\n").rstrip() + "\r", "1"),
        (message("A01", pid("1", name="Two\nlines")), "1"),
        (message("A01", pid("1"), msh2="^~&"), "1"),
        (message("A01", pid("1"), msh2="^~\\"), "1"),
        (message("A01", pid("7^^^A\\B^MR~8^^^\udcfc^MR~1^^^CITY")).encode("utf-8", "surrogateescape"), "1"),
    ],
    ids=[
        "escapes",
        "crlf",
        "lf",
        "2.8",
        "2.1",
        "pid-2",
        "delimiters",
        "document",
        "mixed",
        "value",
        "3",
        "3b",
        "other",
    ],
)
async def test_the_forms_that_senders_use_are_understood(feed, text, number):
    await feed.send(text)
    await feed.pid(number)


@pytest.mark.parametrize(
    ("text", "code"),
    [
        (message("A01", pid("1"), msh9="ORU^R01"), "AR200"),
        (message("A19", pid("1")), "AR201"),
        (message("A01", pid("1"), msh11="T"), "AR202"),
        (message("A01", pid("1"), msh12="3.0"), "AR203"),
        (message("A01", pid("1"), msh10=""), "AE101"),
        (message("A01", pid("1", name="Ü"), msh18="EBCDIC"), "AE103"),
        (message("A01", pid("secret^^^OTHER^MR")), "AE101"),
        (message("A01", pid('""')), "AE101"),
        (message("A01", pid("secret&1")), "AE102"),
        (message("A01", pid("secret\\")), "AE102"),
        (message("A01", pid("secret\\.br\\")), "AE102"),
        (message("A01", pid("0000")), "AE101"),
        (message("A01", pid("~".join(f"{one}^^^CITY" for one in range(1, 66)))), "AE104"),
        (message("A40", pid(f"1^^^CITY~N1{NI}"), mrg(f"secret^^^^MR~N1{NI}")), "AE204"),
        (message("A40", pid("1"), mrg(f"secret^^^OTHER^MR~N1{NI}")), "AE204"),
        (message("A37", pid("1"), pid("1")), "AE205"),
        ("MSH|^~\\&|HIS " + pid("secret", name="secret") + "\r", "AR203"),
        (message("A01", pid("1", name="x" * 20_000)), "AE102"),
        (message("A01"), "AE100"),
        (message("A40", pid("1")), "AE100"),
        (message("A40", pid("1"), mrg("2"), pid("3"), mrg("^^^CITY")), "AE101"),
        (message("A37", pid("1")), "AE100"),
        (message("A01", pid("1")) * 2, "AE100"),
        ("FHS|^~\\&\r" + message("A01", pid("1")), "AE100"),
        ("", "AE100"),
        (message("A01", pid("1"), msh11="T", msh15="AL"), "CR202"),
        (message("A01", msh15="AL"), "CE100"),
    ],
    ids=lambda value: value if len(value) == 5 else "",
)
async def test_a_refused_message_changes_nothing_and_is_not_quoted(feed, text, code):
    assert await feed.code(text) == code
    assert "secret" not in str(await feed.send(text))
    assert feed.count() == 0
    listed = refused_messages(feed.tables)
    assert [one.condition for one in listed] == [int(code[2:])] * 2 and "secret" not in str(listed)


@pytest.mark.parametrize("codec", ["utf-16", "utf-16-be", "batch"])
async def test_a_refusal_names_the_message_even_if_it_cannot_be_decoded(feed, codec):
    text = message("A01", pid("1"))
    data = f"FHS|^~\\&\rBHS|^~\\&\r{text}".encode() if codec == "batch" else text.encode(codec)
    assert b"MSA|AE|77|" in (await feed.receiver.answer(Frame(data))).replace(b"\0", b"")


async def test_old_versions_and_enhanced_mode_get_their_own_acknowledgements(feed):
    header, answer, error = await feed.send(message("A01", msh12="2.3"))
    assert (header[8], answer[1]) == ("ACK^A01", "AE")
    assert error == ["ERR", "^^^100&an A01 message needs a PID segment, before any MRG&HL70357"]
    assert await feed.code(message("A01", pid("1"), msh15="AL", msh16="NE")) == "CA"


async def test_a_message_that_cannot_be_stored_is_not_acknowledged_and_can_be_repeated(tmp_path, feed):
    merge = message("A40", pid("1"), mrg("2"))
    (tmp_path / "office.db").mkdir()
    assert await feed.code(merge) == "AR207"
    (tmp_path / "office.db").rmdir()
    assert await feed.code(merge) == "AA"
    assert await feed.are_merged("1", "2")


_SAMPLE = message("A40", pid("1^^^CITY&2.9&ISO^MR~2^^^CITY", died="2027"), mrg("3"), msh18="8859/1").encode()
_PIECES = st.sampled_from([b"", b"|", b"^", b"~", b"\\", b"&", b"\r", b'""', b"A08", b"BIG-5", b"ISO IR87", b"\x1b$B"])


@pytest.mark.slow
@settings(max_examples=300, derandomize=True, deadline=None)
@given(st.lists(st.tuples(st.sampled_from(range(len(_SAMPLE))), st.integers(0, 6), _PIECES | st.binary(max_size=3))))
def test_any_damaged_message_gets_an_acknowledgement(edits):
    data = _SAMPLE
    for at, length, new in edits:
        data = data[:at] + new + data[at + length :]
    received, refusal = read_header(data), None
    try:
        received = decode_message(data, "UTF-8")
        changes_of(received, AdtSection(systems=SYSTEMS), date(2027, 1, 15))
    except MessageRefused as error:
        refusal = error
    assert b"\rMSA" in acknowledgement(received, refusal, 0).replace(b"\0", b"")


async def test_after_a_restore_only_known_patients_are_accepted(feed, tmp_path):
    assert await feed.code(message("A01", pid("1"))) == "AA"
    mark_as_copy(tmp_path / "office.db", BackupMark(1, 1))
    sent = [message("A08", pid("1")), message("A01", pid("2")), message("A40", pid("1"), mrg("2"))]
    assert ([await feed.code(one) for one in sent], feed.count()) == (["AA", "AE204", "AE204"], 1)


@pytest.mark.parametrize(("number", "correction"), [("1001", "AA"), ("999999999", "AE205")])
async def test_a_mistyped_or_placeholder_record_number_does_not_join_two_people(tmp_path, number, correction):
    feed, bert = Feed(tmp_path), pid(number, name="Roth^Bert", born="19550101")
    assert await feed.code(message("A01", pid(number, name="Ott^Ann", born="19800314"))) == "AA"
    assert [await feed.code(message(event, bert)) for event in ("A01", "A04", "A08")] == ["AE205"] * 2 + [correction]


async def test_a_birth_in_the_future_is_none_and_a_null_withdraws_a_name_or_birth(tmp_path):
    async def details(event, **fields):
        assert await feed.code(message(event, pid("1", **fields))) == "AA"
        known = await feed.pid("1")
        found = await feed.patients.read(lambda patients: patients.details.of(known))
        return found.name, found.born

    feed = Feed(tmp_path)
    assert await details("A01", born="20991231", died="20260301") == ("Example, Pat", "")
    assert await feed.is_deceased("1")
    assert await details("A08", born="19800314") == await details("A08", name="") == ("Example, Pat", "1980-03-14")
    assert await details("A08", born='""') == ("Example, Pat", "")
    assert await details("A08", name='""') == ("", "")


async def test_a_merge_or_separation_that_the_chain_refuses_is_taken_back_and_not_acknowledged(tmp_path):
    async def submit(operation, **_):
        if type(operation) in refusals:
            raise Refused(refusals[type(operation)])

    feed, refusals = Feed(tmp_path), {PatientMerge: Code.E_QUOTA, PatientSeparate: Code.E_NOT_FOUND}
    ledger = SimpleNamespace(submit=submit, epochs=SimpleNamespace(can=lambda _: True))
    object.__setattr__(feed.patients.sender, "ledger", lambda: ledger)

    async def outcome(event):
        code = await feed.code(message(event, pid("1"), pid("2")))
        one, other = [await feed.patients.enrol([(MRN, number)]) for number in "12"]
        return code, other in await feed.patients.group(one), feed.reasons()

    assert await outcome("A24") == ("AE199", False, ["linked"])
    refusals = {PatientSeparate: Code.E_NOT_OWNER}
    assert await outcome("A24") == ("AA", True, [])
    assert [await outcome("A37") for _ in range(2)] == [("AE199", True, [])] * 2
