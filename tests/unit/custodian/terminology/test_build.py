"""`labels build` derives tables from releases, and a hospital's policy then labels bare codes and foreign names."""

import weakref
from zipfile import ZipFile

import pytest
from click.testing import CliRunner

from p2pledger.cli.records.labels import labels as command
from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.health.fhir.code_systems import LOINC, NDC, RXNORM, SNOMED
from p2pledger.health.fhir.code_tables import judge, look_up
from p2pledger.primitives.errors import InvalidInput
from tests.support.custodian import terminology_releases as releases
from tests.support.custodian.terminology_releases import (
    DEMENTIA,
    FULL_NAME,
    IS_A,
    MENTAL,
    NICOTINE,
    SYNONYM,
    loinc_code,
    sctid,
)

CONCEPTS = {  # The English name, the relationship to another concept, and the expected label.
    MENTAL: ("Mental disorder (disorder)", None, "PSY"),
    DEMENTIA: ("Dementia (disorder)", (IS_A, MENTAL, 1), "COGN"),
    NICOTINE: ("Nicotine dependence (disorder)", (IS_A, MENTAL, 1), "N"),
    sctid(1): ('"Hebephrenia (disorder)', (IS_A, MENTAL, 1), "PSY"),
    sctid(2): ("Melancholia (disorder)", (IS_A, sctid(1), 1), "PSY"),
    sctid(3): ("Pick's disease (disorder)", (IS_A, DEMENTIA, 1), "COGN"),
    sctid(4): ("History of it (situation)", ("246090004", sctid(2), 1), "PSY"),
    sctid(5): ("Hypoventilation (finding)", (IS_A, MENTAL, 0), "N"),
    sctid(6): ("Buprenorphine (substance)", None, "OPIOIDUD"),
    sctid(7): ("Somebrand tablets (product)", ("127489000", sctid(6), 1), "OPIOIDUD"),
    sctid(8): ("Buprenorphine patch (product)", ("127489000", sctid(6), 1), "N"),
    sctid(9): ("Otherbrand (product)", (IS_A, sctid(8), 1), "N"),
    sctid(10): ("Labor (finding)", None, "SEX"),
    sctid(11): ("Extraction of tooth (procedure)", None, "N"),
    sctid(12): ("Retired (disorder)", None, "PSY"),
    sctid(13): ("Split in two (disorder)", None, "COGN"),
}
MAPS = [
    ("447562003", sctid(10), "TRUE", "O80.9"),
    ("1126441000000105", sctid(11), "", "F104"),
    ("447562003", sctid(5), "IFA 248152002 | Female (finding) |", "O99.5"),
    ("999002271000000101", sctid(5), "", "F453"),
    ("999002271000000101", sctid(5), "", "R068"),
]
SUCCESSORS = [("900000000000527005", sctid(12), sctid(2)), ("1186924009", sctid(13), sctid(3))]
SPANISH = {1: "esquizofrenia", 2: "depresión", 5: "depresión respiratoria"}


def build(folder, *arguments):
    done = CliRunner().invoke(command, ["build", "--to", str(folder / "labels"), *map(str, arguments)])
    if done.exception:
        raise done.exception
    return LabellingPolicy.of_folder(folder / "labels").tables, done.stderr


def labels_of(system, codes, tables):
    return {code: "+".join(look_up(system, code, tables) or "?") for code in codes}


def of_text(text, tables):
    return judge({"code": {"text": text}}, tables)[0]


@pytest.fixture
def snomed(tmp_path):
    concepts = [(code, int(code not in (sctid(12), sctid(13)))) for code in CONCEPTS]
    names = [(code, "en", FULL_NAME, one[0]) for code, one in CONCEPTS.items()]
    links = [(code, *one[1]) for code, one in CONCEPTS.items() if one[1]]
    spanish = [(sctid(number), "es", SYNONYM, name) for number, name in SPANISH.items()]
    return (
        releases.snomed_release(tmp_path / "int.zip", concepts, names, links, MAPS, SUCCESSORS),
        releases.snomed_release(tmp_path / "es.zip", (), spanish, ()),
    )


def test_snomed_ct_is_labelled_by_hierarchy_definitions_ingredients_maps_and_history(tmp_path, snomed):
    tables, said = build(tmp_path, *snomed)
    assert labels_of(SNOMED, CONCEPTS, tables) == {code: one[2] for code, one in CONCEPTS.items()}
    assert look_up(SNOMED, sctid(99), tables) is None
    assert "missing or retired" in said and "(Syphilis)" in said


def test_a_translated_name_counts_anywhere_in_a_text_unless_ordinary_concepts_have_it_too(tmp_path, snomed):
    tables, _ = build(tmp_path, *snomed)
    assert of_text("Control de ESQUIZOFRENIA", tables) == of_text("Depresion", tables) == {"PSY"}
    assert of_text("Depresión del segmento", tables) == of_text("Labor", tables) == set()


def test_a_built_table_neither_silences_a_text_nor_overrides_the_hospitals_rows(tmp_path, snomed):
    tables, _ = build(tmp_path, *snomed)
    for number in (1, 5):
        concept = {"coding": [{"system": SNOMED, "code": sctid(number)}], "text": "HIV clinic"}
        assert "HIV" in judge({"code": concept}, tables)[0]
    (tmp_path / "labels" / "z.csv").write_text(f"{SNOMED},{sctid(1)},N\n{SNOMED},*,R\ntext,depresion,N\n")
    tables = LabellingPolicy.of_folder(tmp_path / "labels").tables
    assert [*labels_of(SNOMED, map(sctid, (1, 2, 5)), tables).values()] == ["N", "PSY", "R"]
    assert not of_text("depresión", tables)


def test_a_built_table_is_parsed_once_and_freed_when_it_is_replaced(tmp_path, snomed):
    first = weakref.ref(build(tmp_path, snomed[0])[0][0].ordinary[SNOMED])
    assert LabellingPolicy.of_folder(tmp_path / "labels").tables[0].ordinary[SNOMED] is first()
    build(tmp_path, *snomed)
    assert first() is None


@pytest.mark.slow
def test_a_partial_or_damaged_release_is_refused_and_the_earlier_table_stays(tmp_path, snomed):
    ZipFile(snomed[0]).extractall(folder := tmp_path / "unpacked")
    before, _ = build(tmp_path, folder)
    (path,) = folder.rglob("sct2_Relationship*")
    path.write_bytes(path.read_bytes()[:-50])
    (tmp_path / "short.zip").write_bytes(snomed[0].read_bytes()[:-99])
    refusals = {
        folder: "row 11 has 7 of 10 columns",
        path: "has no file sct2_Concept_Snapshot",
        snomed[1]: "none of the roots",
        tmp_path / "short.zip": "cannot be read",
        tmp_path / "labels": "is not a release",
    }
    for source, reason in refusals.items():
        with pytest.raises(InvalidInput, match=reason):
            build(tmp_path, source)
    assert LabellingPolicy.of_folder(tmp_path / "labels").tables == before


DRUGS = {
    "901": ("IN", "buprenorphine", "", "OPIOIDUD"),
    "902": ("SCD", "buprenorphine 0.01 MG/HR Transdermal System", "901", "N"),
    "903": ("SBD", "buprenorphine 2 MG Oral Film [Filmbrand]", "901", "OPIOIDUD"),
    "904": ("BN", "Filmbrand", "", "OPIOIDUD"),
    "905": ("SBDG", "Filmbrand Oral Product", "904", "OPIOIDUD"),
    "906": ("IN", "newapine", "", "PSY"),
    "907": ("SCD", "newapine 1 MG Oral Tablet", "906", "PSY"),
    "908": ("IN", "amitriptyline", "", "N"),
    "909": ("MIN", "amitriptyline / newapine", "906 908", "PSY"),
    "910": ("IN", "entecavir", "", "N"),
    "911": ("SBD", "buprenorphine 0.01 MG/HR Transdermal System [Patchbrand]", "902 912", "N"),
    "912": ("BN", "Patchbrand", "901", "N"),
}


@pytest.fixture
def rxnorm(tmp_path):
    atoms = [(code, "RXNORM", kind, code, name) for code, (kind, name, _, _) in DRUGS.items()]
    atoms += [
        (code, "ATC", "IN", atc, "") for code, atc in {"906": "N05AH99", "908": "N06AA09", "910": "J05AF10"}.items()
    ]
    links = [(code, "has_ingredient", other) for code, one in DRUGS.items() for other in one[2].split()]
    links += [(other, "ingredient_of", code) for code, _, other in links]
    return releases.rxnorm_release(tmp_path / "rx.zip", atoms, links, [("907", "99999001201")], [("999", "Old", "907")])


def test_rxnorm_is_labelled_by_ingredients_and_their_classes(tmp_path, rxnorm):
    tables, _ = build(tmp_path, rxnorm)
    assert labels_of(RXNORM, DRUGS, tables) == {code: one[3] for code, one in DRUGS.items()}
    assert look_up(RXNORM, "999", tables) == look_up(NDC, "99999-012-01", tables) == ("PSY",)
    assert of_text("Filmbrand 2 mg, newapine", tables) == {"OPIOIDUD", "PSY"}


def test_a_pharmacists_edit_of_the_roots_applies_to_codes_and_to_names(tmp_path, rxnorm):
    text = CliRunner().invoke(command, ["roots"]).stdout.replace("amitriptyline,", "")
    (path := tmp_path / "roots.toml").write_text(text.replace("sertraline,", "sertraline, amitriptyline,"), "utf-8-sig")
    tables, _ = build(tmp_path, rxnorm, "--roots", path)
    assert {*look_up(RXNORM, "908", tables)} == of_text("Amitriptyline 10", tables) == {"PSY"}
    path.write_text(text.replace(MENTAL, "74732000"))
    with pytest.raises(InvalidInput, match="74732000 is not a SNOMED CT code"):
        build(tmp_path, rxnorm, "--roots", path)


def test_loinc_is_labelled_by_class_component_and_questionnaire(tmp_path):
    terms = [
        ("MICRO", 1, "HIV 1 Ab", "HIV"),
        ("PANEL.SURVEY.MTLHLTH", 4, 'A "scale",\nrevised', "PSY"),
        ("SURVEY.GNHLTH", 4, "Feeling down", "PSY"),
        ("BDYWGT.ATOM", 2, "Body weight", "N"),
        ("DRUG/TOX", 1, "Morphine in Hair", "ETH"),
        ("DRUG/TOX", 1, "Vancomycin", "N"),
        ("ALLERGY", 1, "Morphine IgE Ab", "N"),
    ]
    codes = [*map(loinc_code, range(len(terms)))]
    rows = [(code, *term[:3]) for code, term in zip(codes, terms, strict=True)]
    panels, german = [(codes[1], one) for one in codes[1:4]], [(codes[0], "HI-Virus Antikörper"), (codes[4], "Morphin")]
    tables, _ = build(tmp_path, releases.loinc_release(tmp_path / "loinc.zip", rows, panels, german))
    assert [*labels_of(LOINC, codes, tables).values()] == [term[3] for term in terms]
    assert of_text("HI-Virus-Antikörper im Serum", tables) == {"HIV"}
    assert not of_text("Morphin", tables)
