"""Purposes of use: the PurposeOfUse codes of HL7 v3 ActReason, and which codes cover which.

The table is the `PurposeOfUse` branch of the code system v3-ActReason, version 2018-08-12, from the package
hl7.fhir.r4.core 4.0.1 (HL7, licence CC0-1.0), without the abstract root. In that tree, emergency treatment, breaking
the glass and clinical trials are all children or grandchildren of treatment. A consent to treatment must not imply any
of them, so the search for a covering ancestor stops at these codes.
"""

from collections.abc import Sequence
from typing import Final, Literal

Purpose = Literal[
    "HMARKT", "HOPERAT", "CAREMGT", "DONAT", "FRAUD", "GOV", "HACCRED", "HCOMPL", "HDECD", "HDIRECT", "HDM",
    "HLEGAL", "HOUTCOMS", "HPRGRP", "HQUALIMP", "HSYSADMIN", "LABELING", "METAMGT", "MEMADMIN", "MILCDM",
    "PATADMIN", "PATSFTY", "PERFMSR", "RECORDMGT", "SYSDEV", "HTEST", "TRAIN", "HPAYMT", "CLMATTCH",
    "COVAUTH", "COVERAGE", "ELIGDTRM", "ELIGVER", "ENROLLM", "MILDCRG", "REMITADV", "HRESCH", "BIORCH",
    "CLINTRCH", "CLINTRCHNPC", "CLINTRCHPC", "PRECLINTRCH", "DSRCH", "POARCH", "TRANSRCH", "PATRQT", "FAMRQT",
    "PWATRNY", "SUPNWK", "PUBHLTH", "DISASTER", "THREAT", "TREAT", "CLINTRL", "COC", "ETREAT", "BTG",
    "ERTREAT", "POPHLTH",
]  # fmt: skip

_CHILDREN: Final[dict[str, tuple[Purpose, ...]]] = {
    "PurposeOfUse": ("HMARKT", "HOPERAT", "HPAYMT", "HRESCH", "PATRQT", "PUBHLTH", "TREAT"),
    "HOPERAT": (
        "CAREMGT",
        "DONAT",
        "FRAUD",
        "GOV",
        "HACCRED",
        "HCOMPL",
        "HDECD",
        "HDIRECT",
        "HDM",
        "HLEGAL",
        "HOUTCOMS",
        "HPRGRP",
        "HQUALIMP",
        "HSYSADMIN",
        "MEMADMIN",
        "MILCDM",
        "PATADMIN",
        "PATSFTY",
        "PERFMSR",
        "RECORDMGT",
        "SYSDEV",
        "TRAIN",
    ),
    "HSYSADMIN": ("LABELING", "METAMGT"),
    "SYSDEV": ("HTEST",),
    "HPAYMT": ("CLMATTCH", "COVAUTH", "COVERAGE", "REMITADV"),
    "COVERAGE": ("ELIGDTRM", "ELIGVER", "ENROLLM", "MILDCRG"),
    "HRESCH": ("BIORCH", "CLINTRCH", "DSRCH", "POARCH", "TRANSRCH"),
    "CLINTRCH": ("CLINTRCHNPC", "CLINTRCHPC", "PRECLINTRCH"),
    "PATRQT": ("FAMRQT", "PWATRNY", "SUPNWK"),
    "PUBHLTH": ("DISASTER", "THREAT"),
    "TREAT": ("CLINTRL", "COC", "ETREAT", "POPHLTH"),
    "ETREAT": ("BTG", "ERTREAT"),
}

PARENTS: Final[dict[str, str]] = {child: parent for parent, children in _CHILDREN.items() for child in children}
"""The parent of each purpose of use in HL7's hierarchy. Top-level codes have the abstract parent `PurposeOfUse`."""

STOPS: Final[frozenset[str]] = frozenset({"ETREAT", "CLINTRL", "BTG"})
"""The purposes of use that a consent must name explicitly, because consent to a parent code does not cover them."""


def covers(granted: Purpose, asked: Purpose) -> bool:
    """Return whether consent to the purpose `granted` covers the purpose `asked`.

    A code covers itself and its descendants in HL7's hierarchy, unless a code in `STOPS` lies on the way down.
    """
    code: str | None = asked
    while code is not None:
        if code == granted:
            return True
        if code in STOPS:
            return False
        code = PARENTS.get(code)
    return False


def objected_to(purposes: Sequence[Purpose]) -> tuple[Purpose, ...]:
    """Return the purposes that a new objection names. One to treatment is also one to emergency treatment."""
    return (*purposes, "ETREAT") if "TREAT" in purposes and "ETREAT" not in purposes else (*purposes,)
