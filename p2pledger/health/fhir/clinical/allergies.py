"""Name the allergen of an AllergyIntolerance, wherever the record keeps it."""

from p2pledger.health.fhir.clinical.elements import concept_text, has_code, matches, objects, text, texts
from p2pledger.health.fhir.spans import Resource

_EXPOSURE_RISK = "http://hl7.org/fhir/StructureDefinition/allergyintolerance-substanceExposureRisk"
_DENIALS = ("noAllergy", "noDrugAllergy", "noFoodAllergy", "noEnvironmentAllergy", "noLatexAllergy")


def allergen_of(allergy: Resource) -> str:
    """Return the substances and the code of an allergy, or an empty text if it names none."""
    named = [concept_text(one, "valueCodeableConcept") for one in _risk_parts(allergy, "substance")]
    names = [*named, concept_text(allergy, "code"), concept_text(allergy, "reaction.substance")]
    return ": ".join(dict.fromkeys(filter(None, names)))


def is_negation(allergy: Resource) -> bool:
    """Return whether a record says that no allergy is known. One with a reaction or a high risk never does."""
    if objects(allergy, "reaction") or text(allergy, "criticality") == "high":
        return False
    risks = [
        code for one in _risk_parts(allergy, "exposureRisk") for code in texts(one, "valueCodeableConcept.coding.code")
    ]
    return (
        "no-known-reaction-risk" in risks
        or any(has_code(allergy, "code", table) for table in (*_DENIALS, "noAllergyInformation"))
        or any(matches(pattern, concept_text(allergy, "code")) for pattern in ("noAllergyText", "noDrugAllergyText"))
    )


def _risk_parts(allergy: Resource, name: str) -> list[Resource]:
    risks = (one for one in objects(allergy, "extension") if one.get("url") == _EXPOSURE_RISK)
    return [part for one in risks for part in objects(one, "extension") if part.get("url") == name]
