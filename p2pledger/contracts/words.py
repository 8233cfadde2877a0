"""Tell which strings can be in a contract's rows, so that a listing by any other string is an error and not empty.

A contract cannot compute a string. It stores only the words of its source, those of the contracts whose tables it
reads, and the kinds, roles and purposes that the chain passes in. Its rows keep the words of its earlier versions.
"""

from collections.abc import Callable, Mapping

from p2pledger.contracts.program import Program
from p2pledger.primitives.errors import InvalidInput

_KINDS_ROLES_AND_PURPOSES = """
    hospital insurer agency manufacturer pharmacy research patient practitioner researcher auditor device service
    physician nurse pharmacist paramedic therapist clerk claims HMARKT HOPERAT CAREMGT DONAT FRAUD GOV HACCRED HCOMPL
    HDECD HDIRECT HDM HLEGAL HOUTCOMS HPRGRP HQUALIMP HSYSADMIN LABELING METAMGT MEMADMIN MILCDM PATADMIN PATSFTY
    PERFMSR RECORDMGT SYSDEV HTEST TRAIN HPAYMT CLMATTCH COVAUTH COVERAGE ELIGDTRM ELIGVER ENROLLM MILDCRG REMITADV
    HRESCH BIORCH CLINTRCH CLINTRCHNPC CLINTRCHPC PRECLINTRCH DSRCH POARCH TRANSRCH PATRQT FAMRQT PWATRNY SUPNWK
    PUBHLTH DISASTER THREAT TREAT CLINTRL COC ETREAT BTG ERTREAT POPHLTH
"""
CHAIN_WORDS = frozenset(_KINDS_ROLES_AND_PURPOSES.split())
"""The strings in a `Call` or an `Access`. A test compares them with the health application's."""


def unknown_words(given: Mapping[str, str], program: Program) -> dict[str, str]:
    """Return those of a listing's `words` that neither this program nor the chain has."""
    return {name: word for name, word in given.items() if word not in program.words and word not in CHAIN_WORDS}


def require_words(given: Mapping[str, str], program: Program, is_inherited: Callable[[str], bool]) -> None:
    """Raise InvalidInput for a word that no row can have. `is_inherited` knows earlier versions and other contracts."""
    for name, word in unknown_words(given, program).items():
        if not is_inherited(word):
            words = ", ".join(sorted(program.words)) or "none"
            raise InvalidInput(f"{name} cannot be {word!r}; the strings in the contract's source are: {words}")
