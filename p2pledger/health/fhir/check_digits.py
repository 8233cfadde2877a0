"""Tell a damaged code from a real one, by the check digits of SNOMED CT and LOINC and by what spreadsheets do."""

import re

from p2pledger.health.fhir.code_systems import ICD_9_CM, LOINC, NDC, RXNORM, SNOMED, canonical

_EXPONENT = re.compile(r"\d([.,]\d+)?E\+\d+", re.IGNORECASE)
_MONTH = r"(jan|feb|m[aä]r|mrz|apr|ma[yi]|jun|jul|aug|sep|o[ck]t|nov|de[cz])"
_DATE = re.compile(rf"{_MONTH}[- ]\d{{2,4}}|\d\d?(-|\. ?){_MONTH}|\d\d?([./])\d\d?[./]\d{{4}}", re.IGNORECASE)
_VERHOEFF_STEP = (1, 5, 7, 6, 2, 8, 3, 0, 9, 4)


def is_snomed_id(code: str) -> bool:
    """Return whether a code has the form of a SNOMED CT concept's id, and the right check digit (Verhoeff's)."""
    if not re.fullmatch(r"[1-9][0-9]{2,14}[01]0[0-9]", code):
        return False
    check = 0
    for place, letter in enumerate(reversed(code)):
        digit = int(letter)
        for _ in range(place % 8):
            digit = _VERHOEFF_STEP[digit]
        # Multiply in the dihedral group of order 10, in which 0 to 4 are the rotations.
        check = (check + digit if check < 5 else check - digit) % 5 + 5 * ((check < 5) != (digit < 5))
    return check == 0


def is_loinc_code(code: str) -> bool:
    """Return whether a code has the form of a LOINC term's code, and the right check digit (Luhn's)."""
    if not re.fullmatch(r"[0-9]{1,7}-[0-9]", code):
        return False
    digits = reversed(code.replace("-", ""))
    return sum(sum(divmod(int(digit) * (1 + place % 2), 10)) for place, digit in enumerate(digits)) % 10 == 0


def damage_to(system: str, code: str) -> str | None:
    """Return why a code in a table cannot be what its author meant, or None if it can."""
    system = canonical(system)
    if _EXPONENT.fullmatch(code):
        return "has been turned into a rounded number"
    if _DATE.fullmatch(code):
        return "has been turned into a date"
    if code.endswith("*"):
        return None
    if system == SNOMED and not is_snomed_id(re.split("[:+]", code)[0].strip()):  # It may be an expression.
        return "is not a SNOMED CT code: its form or check digit is wrong"
    if system == LOINC and not is_loinc_code(code) and not re.fullmatch(r"L[AGLP]\d+-\d", code.upper()):
        return "is not a LOINC code: its form or check digit is wrong"
    if system == RXNORM and not code.isdecimal():
        return "is not an RxNorm code"
    fewest_digits = {NDC: 10, ICD_9_CM: 3, "http://www.ama-assn.org/go/cpt": 5}
    return "has lost its leading zeros" if code.isdecimal() and len(code) < fewest_digits.get(system, 0) else None
