"""`python -m tests.support.fhir_tables.sensitive_titles FILE`: what `fhir/tables/codes.toml` makes of ICD-10-CM, by the
official titles.

FILE is the list of codes that the CDC publishes each year (`icd10cm-codes-2026.txt`: a code and its title in each line,
public domain). Printed are the codes whose title speaks of something sensitive and that the table calls normal. Not all
of them are mistakes: people decide.
"""

import re
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

from p2pledger.health.fhir.code_systems import ICD_10
from p2pledger.health.fhir.default_codes import DEFAULT_CODES

WORDS = {
    "PSY": r"psychi|psychot|psychos[ei]|depressi(on|ve)|anxiety|schizo|bipolar|suicid|self-harm|\bmental|\bmood",
    "COGN": r"dementia|alzheimer",
    "SUD": r"alcohol|opioid|opiate|heroin|cocaine|cannabis|hallucinogen|amphetamine|drug (abuse|addict|depend)",
    "HIV": r"\bHIV\b|human immunodeficiency",
    "STD": r"syphil|gonoc|chlamydial|venereal|chancroid|sexually transmitted",
    "SEX": r"pregnan|abortion|contracept|infertil|obstetric|puerper|sexual",
    "GENDER": r"\bgender|transsex",
    "SDV": r"(sexual|physical|psychological) abuse|maltreatment|\brape\b|assault",
    "GDIS": r"\bgenetic|hereditary|sickle",
}


def overlooked(lines: Iterable[str]) -> Iterator[str]:
    """Topic, code and title of each."""
    for line in lines:
        code, _, title = line.strip().partition(" ")
        found = DEFAULT_CODES.find(ICD_10, code.replace(".", ""))
        if found is None or found[1] == ("N",):
            speaks = (topic for topic, words in WORDS.items() if re.search(words, title, re.IGNORECASE))
            yield from (f"{topic}: {code} {title.strip()}" for topic in speaks)


if __name__ == "__main__":
    with Path(sys.argv[1]).open(encoding="utf-8") as file:
        print("\n".join(overlooked(file)))
