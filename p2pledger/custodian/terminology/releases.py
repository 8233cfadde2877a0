"""Recognise the releases that an operator has named, and derive a table from each."""

from collections.abc import Iterator, Sequence
from pathlib import Path

from p2pledger.custodian.terminology import loinc, rxnorm, snomed
from p2pledger.custodian.terminology.derived import DerivedTable
from p2pledger.custodian.terminology.release_files import Progress, files_in, named
from p2pledger.custodian.terminology.roots import Roots
from p2pledger.primitives.errors import InvalidInput

_FORMATS = {snomed.FILES: snomed.derive, rxnorm.FILES: rxnorm.derive, loinc.FILES: loinc.derive}


def derive_from_releases(sources: Sequence[Path], roots: Roots, progress: Progress) -> Iterator[DerivedTable]:
    """Yield one table for each code system in these archives and folders. Raises InvalidInput."""
    files = []
    for source in sources:
        if not (found := named([*files_in(source, progress)], "|".join(_FORMATS))):
            raise InvalidInput(
                f"{source} is not a release of SNOMED CT (sct2_*.txt), RxNorm (RXNCONSO.RRF) or LOINC (Loinc.csv)"
            )
        files += found
    for pattern, derive in _FORMATS.items():
        if own := named(files, pattern):
            yield from derive(own, roots)
