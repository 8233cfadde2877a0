"""Write small releases in the publishers' formats. Apart from the roots, their codes are made up."""

import csv
import io
from zipfile import ZIP_DEFLATED, ZipFile

from p2pledger.health.fhir.check_digits import is_loinc_code, is_snomed_id

IS_A, FULL_NAME, SYNONYM = "116680003", "900000000000003001", "900000000000013009"
MENTAL, DEMENTIA, NICOTINE = "74732009", "52448006", "56294008"
RF2 = {
    "Terminology/sct2_Concept_Snapshot": "definitionStatusId",
    "Terminology/sct2_Description_Snapshot-en": "conceptId languageCode typeId term caseSignificanceId",
    "Terminology/sct2_Relationship_Snapshot": "sourceId destinationId relationshipGroup typeId characteristicTypeId "
    "modifierId",
    "Refset/Map/der2_iisssccRefset_ExtendedMapSnapshot": "refsetId referencedComponentId mapGroup mapPriority mapRule "
    "mapAdvice mapTarget correlationId mapCategoryId",
    "Refset/Content/der2_cRefset_AssociationSnapshot": "refsetId referencedComponentId targetComponentId",
}
LOINC_COLUMNS = "LOINC_NUM COMPONENT PROPERTY TIME_ASPCT SYSTEM SCALE_TYP METHOD_TYP CLASS"


def sctid(number):
    return next(code for digit in range(10) if is_snomed_id(code := f"{number}999999910{digit}"))


def loinc_code(number):
    return next(code for digit in range(10) if is_loinc_code(code := f"{900_000 + number}-{digit}"))


def archive(path, files):
    with ZipFile(path, "w", ZIP_DEFLATED, compresslevel=1) as packed:
        for name, lines in files.items():
            with io.TextIOWrapper(packed.open(name, "w", force_zip64=True), "utf-8", newline="") as file:
                file.writelines(lines)
    return path


def snomed_release(path, concepts, names, relationships, maps=(), successors=()):
    """Rows are (code, active), (code, language, type, term), (code, type, target, active), (refset, code, rule,
    target) and (refset, old, new)."""
    parts = (
        ((code, active, "900000000000074008") for code, active in concepts),
        ((n, 1, *row, "900000000000448009") for n, row in enumerate(names)),
        (
            (n, active, code, target, 0, kind, "900000000000011006", "900000000000451002")
            for n, (code, kind, target, active) in enumerate(relationships)
        ),
        ((n, 1, *row[:2], 1, 1, row[2], "", row[3], "447561005", "447637006") for n, row in enumerate(maps)),
        ((n, 1, *row) for n, row in enumerate(successors)),
    )
    files = zip(RF2.items(), parts, strict=True)
    return archive(
        path, {f"SnomedCT/Snapshot/{name}_INT_20260101.txt": _rf2(head, rows) for (name, head), rows in files}
    )


def _rf2(columns, rows):
    yield f"id effectiveTime active moduleId {columns}\r\n".replace(" ", "\t")
    for code, active, *rest in rows:
        yield "\t".join(map(str, (code, 20260101, active, "900000000000207008", *rest))) + "\r\n"


def rxnorm_release(path, atoms, relationships, packages=(), retired=()):
    """Rows are (code, source, type, source's code, name), (code, relationship, other code), (code, NDC) and (code,
    name, successor)."""
    return archive(
        path,
        {
            "rrf/RXNCONSO.RRF": ("{}|ENG||||||1||||{}|{}|{}|{}||N|4096|\n".format(*row) for row in atoms),
            "rrf/RXNREL.RRF": ("{2}||CUI|RO|{0}||CUI|{1}|1||RXNORM|||||4096|\n".format(*row) for row in relationships),
            "rrf/RXNSAT.RRF": ("{0}|||1|AUI|{0}|||NDC|RXNORM|{1}|N|4096|\n".format(*row) for row in packages),
            "rrf/RXNATOMARCHIVE.RRF": (
                "1|A1|{1}||||{0}||ENG|||V|{0}|RXNORM|SCD|{2}|\n".format(*row) for row in retired
            ),
        },
    )


def loinc_release(path, terms, panels=(), german=()):
    """Rows are (code, class, class type, name), (panel, member) and (code, component)."""
    main = ((code, name, "", "Pt", "", "", "", kind, number, name, "") for code, kind, number, name in terms)
    return archive(
        path,
        {
            "LoincTable/Loinc.csv": _csv(f"{LOINC_COLUMNS} CLASSTYPE LONG_COMMON_NAME SHORTNAME", main),
            "AccessoryFiles/PanelsAndForms/PanelsAndForms.csv": _csv(
                "ParentId ParentLoinc ParentName ID SEQUENCE Loinc", ((1, a, "", 2, 1, b) for a, b in panels)
            ),
            "AccessoryFiles/LinguisticVariants/LinguisticVariants.csv": _csv("ID ISO_LANGUAGE", [(15, "de")]),
            "AccessoryFiles/LinguisticVariants/deDE15LinguisticVariant.csv": _csv(
                f"{LOINC_COLUMNS} SHORTNAME LONG_COMMON_NAME RELATEDNAMES2", ((*row, *[""] * 9) for row in german)
            ),
        },
    )


def _csv(columns, rows):
    text = io.StringIO()
    csv.writer(text, quoting=csv.QUOTE_ALL).writerows([columns.split(), *rows])
    return ["\ufeff", text.getvalue()]
