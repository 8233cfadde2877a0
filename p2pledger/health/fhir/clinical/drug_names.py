"""Recognise records of one drug, whatever their strength, form or code system.

There is no drug dictionary: a brand and its generic name are the same only if some record has both, or a common code.
"""

import re
import unicodedata
from dataclasses import dataclass

from p2pledger.health.fhir.clinical.codes import CODES
from p2pledger.health.fhir.clinical.elements import objects, text, texts
from p2pledger.health.fhir.spans import Resource

_BRACKETS = re.compile(r"[(\[]([^()\[\]]*)[)\]]")
_ATC_SUBSTANCE_LENGTH = 7


@dataclass(frozen=True, slots=True)
class DrugIdentity:
    """What a record says about which drug it means."""

    keys: tuple[str, ...]
    """Codes and simplified names. Records that share one are about the same drug."""
    aliases: tuple[str, ...]
    """Names in brackets, such as a brand. They count only if they are among another record's keys."""


def drug_identity(order: Resource, medication: Resource | None) -> DrugIdentity:
    """Identify the drug of a prescription or statement, given the Medication that it refers to."""
    concepts = [*objects(order, "medicationCodeableConcept"), *objects(medication, "code")]
    codings = [one for concept in concepts for one in objects(concept, "coding") if _names_a_drug(one)]
    names = [*(text(one, "text") for one in concepts), *(text(one, "display") for one in codings)]
    names += texts(order, "medicationReference.display")
    active = [one for one in objects(medication, "ingredient") if one.get("isActive") is not False]
    if len(active) == 1:
        codings += filter(_names_a_drug, objects(active[0], "itemCodeableConcept.coding"))
    paths = ("itemCodeableConcept.text", "itemCodeableConcept.coding.display", "itemReference.display")
    names.append(" / ".join(text(one, *paths) for one in active))
    codes = (f"{one['system']}|{one['code']}" for one in codings if text(one, "system") and text(one, "code"))
    aliases = (_simplified(inner) for name in names for inner in _BRACKETS.findall(name))
    return DrugIdentity((*codes, *filter(None, map(_simplified, names))), tuple(filter(None, aliases)))


def _names_a_drug(coding: Resource) -> bool:
    code, is_atc = text(coding, "code"), text(coding, "system").endswith("/atc")
    return code not in CODES["anyDrug"] and not (is_atc and len(code) < _ATC_SUBSTANCE_LENGTH)


def _simplified(name: str) -> str:
    """Reduce "24 HR Metformin hydrochloride 500 MG Oral Tablet" to "metformin"."""
    letters = unicodedata.normalize("NFKD", _BRACKETS.sub(" ", name)).lower()
    plain = "".join(one for one in letters if not unicodedata.combining(one))
    return " ".join(sorted({word for part in re.split(r"[/+]", plain) for word in _substance_words(part)}))


def _substance_words(part: str) -> list[str]:
    """Return the words before an ingredient's strength, without the final vowel in which languages differ."""
    found = list[str]()
    for word in re.findall(r"[^\W_]+", part):
        if word[0].isdigit():
            if found:
                break
        elif not (word in CODES["formWords"] or _is_mere_salt(word, found) or re.match(r"a?nda\d", word)):
            found.append(word)
    return [re.sub(r"(?<=\w{4})[aeo]$", "", word) for word in found]


def _is_mere_salt(word: str, before: list[str]) -> bool:
    """Return whether a word only names a drug's salt. In "potassium citrate", the salt is the drug."""
    return word in CODES["salts"] and not CODES["salts"].issuperset(before)
