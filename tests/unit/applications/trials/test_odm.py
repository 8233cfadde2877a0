"""ODM exports: changing any attribute, text or element changes the committed rows, except for the export stamps.

The documents follow CDISC's schemas for ODM 1.3.2 and 2.0, and are rewritten with ElementTree rather than our parser.
"""

import re
from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree

import pytest

from p2pledger.primitives.errors import InvalidInput
from tests.unit.applications.trials.exports import committed, is_noticed, rows

WHO = '<UserRef UserOID="U"/><LocationRef LocationOID="L"/>'
WHEN = "<DateTimeStamp>2026-01-05T10:00:00</DateTimeStamp>"
AUDIT = f'<AuditRecord EditPoint="Monitoring">{WHO}{WHEN}<ReasonForChange>typo</ReasonForChange></AuditRecord>'
SIGNATURE = f'<Signature>{WHO}<SignatureRef SignatureOID="SD"/>{WHEN}</Signature>'
ANNOTATION = """<Annotation SeqNum="1"><Comment SponsorOrSite="Site">fasting</Comment>
<Flag><FlagValue CodeListOID="CL">1</FlagValue></Flag></Annotation>"""
STUDY = """<Study OID="S"><GlobalVariables><StudyName>Walking</StudyName></GlobalVariables>
<BasicDefinitions><MeasurementUnit OID="MG" Name="mg">
<Symbol><TranslatedText xml:lang="en">mg</TranslatedText></Symbol></MeasurementUnit></BasicDefinitions>
<MetaDataVersion OID="1" Name="v1">
<ItemDef OID="DOSE" Name="Dose" DataType="integer"><MeasurementUnitRef MeasurementUnitOID="MG"/></ItemDef>
<CodeList OID="CL" Name="Arm" DataType="integer">
<CodeListItem CodedValue="1"><Decode><TranslatedText>Placebo</TranslatedText></Decode></CodeListItem></CodeList>
</MetaDataVersion></Study>
<AdminData><User OID="U"><FullName>Dr Berg</FullName></User><Location OID="L" Name="City"/></AdminData>
<ReferenceData StudyOID="S" MetaDataVersionOID="1">
<ItemGroupData ItemGroupOID="RANGES"><ItemData ItemOID="HIGH" Value="9"/></ItemGroupData></ReferenceData>"""
ASSOCIATION = f"""<Association StudyOID="S" MetaDataVersionOID="1">
<KeySet StudyOID="S" SubjectKey="P1"/><KeySet StudyOID="S" ItemOID="DOSE"/>{ANNOTATION}</Association>"""


def odm(clinical: str, before: str = "", after: str = "", version: str = "1.3", kind: str = "Snapshot") -> str:
    return f"""<ODM xmlns="http://www.cdisc.org/ns/odm/v{version}" xmlns:v="urn:vendor" FileType="{kind}" FileOID="f"
CreationDateTime="2026-03-01T00:00:00" AsOfDateTime="2026-03-01T00:00:00" ODMVersion="{version}" SourceSystem="EDC">
{before}<ClinicalData StudyOID="S" MetaDataVersionOID="1">{clinical}</ClinicalData>{after}</ODM>"""


def subject(groups: str, key: str = "P1") -> str:
    return f"""<SubjectData SubjectKey="{key}"><StudyEventData StudyEventOID="V1"><FormData FormOID="F">
{groups}</FormData></StudyEventData></SubjectData>"""


def group(value: object, attributes: str = "") -> str:
    return f'<ItemGroupData ItemGroupOID="G" {attributes}><ItemData ItemOID="PAIN" Value="{value}"/></ItemGroupData>'


UNTYPED = odm(
    f"""<SubjectData SubjectKey="P1" TransactionType="Insert" v:status="active">{AUDIT}
<InvestigatorRef UserOID="U"/><SiteRef LocationOID="L"/>
<StudyEventData StudyEventOID="V1" StudyEventRepeatKey="1">{ANNOTATION}
<FormData FormOID="F" FormRepeatKey="2">{SIGNATURE}<ArchiveLayoutRef ArchiveLayoutOID="A"/>
<ItemGroupData ItemGroupOID="G" ItemGroupRepeatKey="3">
<ItemData ItemOID="DOSE" Value="5">{AUDIT}<MeasurementUnitRef MeasurementUnitOID="MG"/>
<v:Query>why?</v:Query></ItemData>
<ItemData ItemOID="SLEEP" IsNull="Yes"/></ItemGroupData></FormData></StudyEventData></SubjectData>
<SubjectData SubjectKey="P2" TransactionType="Remove"/>""",
    STUDY,
    ASSOCIATION,
    kind="Transactional",
)
TYPED = odm(
    subject("""<ItemGroupData ItemGroupOID="G">
<ItemDataInteger ItemOID="DOSE" MeasurementUnitOID="MG"
AuditRecordID="a" SignatureID="s" AnnotationID="n">5</ItemDataInteger>
<ItemDataString ItemOID="NOTE"> a &amp; <![CDATA[<b>]]></ItemDataString>
<ItemDataAny ItemOID="SLEEP" IsNull="Yes"/></ItemGroupData>""")
    + f"<AuditRecords>{AUDIT}</AuditRecords>".replace("<AuditRecord ", '<AuditRecord ID="a" ')
    + f"<Signatures>{SIGNATURE}</Signatures>".replace("<Signature>", '<Signature ID="s">')
    + f"<Annotations>{ANNOTATION}</Annotations>".replace("<Annotation ", '<Annotation ID="n" ')
    + f"<Annotations>{ANNOTATION}</Annotations>".replace("<Annotation ", '<Annotation ID="unused" ')
)
VERSION_2 = odm(
    f"""<SubjectData SubjectKey="P1"><SiteRef LocationOID="L"/><StudyEventData StudyEventOID="V1">
<ItemGroupData ItemGroupOID="FORM" ItemGroupRepeatKey="1"><ItemData ItemOID="DOSE"><Value>5</Value></ItemData>
<ItemGroupData ItemGroupOID="G"><ItemData ItemOID="RACE"><Value SeqNum="1">1</Value><Value SeqNum="2">4</Value>
<Query OID="Q" Source="Data Management" State="Open"><Value>Both?</Value></Query></ItemData></ItemGroupData>
</ItemGroupData>{SIGNATURE}</StudyEventData>{AUDIT}</SubjectData>
<ItemGroupData ItemGroupOID="IG.DM" ItemGroupDataSeq="1">
<ItemData ItemOID="IT.DM.USUBJID"><Value>P2</Value></ItemData></ItemGroupData>{ANNOTATION}""",
    version="2.0",
)
DOCUMENTS = pytest.mark.parametrize("text", [UNTYPED, TYPED, VERSION_2], ids=["untyped", "typed", "2.0"])


def changes(text: str) -> Iterator[tuple[str, str]]:
    """Yield what was changed and the changed document: each attribute, each text, and each element's removal."""
    root = ElementTree.fromstring(text)

    def written() -> str:
        return ElementTree.tostring(root, encoding="unicode")

    for element in list(root.iter()):
        for name, value in element.items():
            element.set(name, value + "0")
            yield name, written()
            element.set(name, value)
        before, element.text = element.text, f"{element.text or ''}0"
        yield f"text of {element.tag}", written()
        element.text = before
        for at, child in enumerate(list(element)):
            if not re.search(r"(Subject|StudyEvent|Form|ItemGroup)Data$", child.tag):  # Those leave a valid excerpt.
                element.remove(child)
                yield f"removal of {child.tag}", written()
                element.insert(at, child)


@pytest.mark.slow
@DOCUMENTS
def test_everything_but_the_export_stamps_is_committed(tmp_path: Path, text: str) -> None:
    original = committed(tmp_path, text)
    unnoticed = [what for what, changed in changes(text) if not is_noticed(tmp_path, original, changed)]
    assert unnoticed == ["FileOID", "CreationDateTime", "AsOfDateTime"]


@DOCUMENTS
def test_the_way_the_xml_is_written_does_not_matter(tmp_path: Path, text: str) -> None:
    root = ElementTree.fromstring(text)
    ElementTree.indent(root)
    for data in (
        ElementTree.tostring(root),  # This also gives every namespace another prefix.
        ElementTree.tostring(root, encoding="utf-16"),
        ElementTree.canonicalize(text),
        text.replace(">\n", "><!-- a comment -->\r\n"),
    ):
        assert committed(tmp_path, data) == committed(tmp_path, text)


def test_values_are_read_from_wherever_each_version_keeps_them(tmp_path: Path) -> None:
    def items(text: str) -> list[tuple[str, dict[str, object]]]:
        return [(row.participant, dict(list(row.values.items())[3:])) for row in rows(tmp_path, text)]

    assert items(UNTYPED) == [("P1", {"DOSE": "5", "SLEEP": None}), ("P2", {})]
    assert items(TYPED) == [("P1", {"DOSE": "5", "NOTE": " a & <b>", "SLEEP": None})]
    assert items(VERSION_2) == [
        ("P1", {"DOSE": "5"}),
        ("P1", {"RACE": "1", "RACE#2": "4"}),
        ("P2", {"IT.DM.USUBJID": "P2"}),
    ]
    (row,) = rows(tmp_path, odm(subject(group(40))))
    assert row.values == {"StudyEventOID": "V1", "StudyEventRepeatKey": None, "FormOID": "F", "PAIN": "40"}


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (
            group(70, 'ItemGroupRepeatKey="1"') + group(10, 'ItemGroupRepeatKey="2"'),
            group(10, 'ItemGroupRepeatKey="1"'),
        ),
        (group(70) + group(10), group(10) + group(70)),
    ],
    ids=["with repeat keys", "without"],
)
def test_repeats_cannot_swap_places(tmp_path: Path, first: str, second: str) -> None:
    assert is_noticed(tmp_path, committed(tmp_path, odm(subject(first))), odm(subject(second)))


def test_transactions_cannot_swap_places(tmp_path: Path) -> None:
    upsert, remove = group(70, 'TransactionType="Upsert"'), group(70, 'TransactionType="Remove"')
    original = committed(tmp_path, odm(subject(upsert + remove), kind="Transactional"))
    assert is_noticed(tmp_path, original, odm(subject(remove + upsert), kind="Transactional"))


def test_one_participants_export_is_part_of_the_whole(tmp_path: Path) -> None:
    whole = committed(tmp_path, odm(subject(group(70)) + subject(group(10), "P2"), STUDY))
    assert committed(tmp_path, odm(subject(group(10), "P2"), STUDY)) < whole


def test_redcap_exports_of_different_days_give_the_same_rows(tmp_path: Path) -> None:
    text = odm(subject(group(70)), STUDY).replace("EDC", "REDCap")
    first, second = (text.replace('OID="1"', f'OID="Metadata.Walking_2026-03-0{day}_0800"') for day in (1, 2))
    assert committed(tmp_path, first) == committed(tmp_path, second)


def test_a_declared_encoding_is_honoured(tmp_path: Path) -> None:
    text = '<?xml version="1.0" encoding="ISO-8859-1"?>' + odm(subject(group("5 µg")))
    assert rows(tmp_path, text.encode("latin-1"))[0].values["PAIN"] == "5 µg"


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (UNTYPED[:-20], r"line \d+: not valid XML, or incomplete"),
        ("<html><p>Session expired</p></html>", "neither CDISC ODM"),
        (odm("", STUDY), "no ItemData"),
        (odm(subject("")), "no ItemData"),
        (odm(subject(group(1), "")), "line 4: the participant id is empty"),
        (odm(subject(group(1).replace("ItemOID", "OID"))), "line 4: this item has no ItemOID"),
        (odm(group(1)), "line 3: this item group is outside any SubjectData"),
        (odm(f"<v:Site>{subject(group(1))}</v:Site>"), "line 3: SubjectData must be a direct child"),
        (odm(subject(subject(group(1), "P2"))), "SubjectData must be a direct child"),
        (TYPED.replace("unused", "n"), "ID is already used"),
        (odm("<a>" * 200), "nested more than"),
        ('<!DOCTYPE x [<!ENTITY a "aaaa">]><ODM>&a;</ODM>', "entities"),
    ],
    ids=lambda value: value[-24:],
)
def test_a_bad_file_is_refused_with_place_and_reason(tmp_path: Path, text: str, words: str) -> None:
    with pytest.raises(InvalidInput, match=words):
        rows(tmp_path, text)
