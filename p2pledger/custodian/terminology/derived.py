"""Collect what was derived for one code system, and turn it into a table's file."""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field

from p2pledger.custodian.terminology.roots import Roots
from p2pledger.health.fhir.code_systems import LOINC, NDC, RXNORM, SNOMED
from p2pledger.health.fhir.code_tables import Labels, look_up
from p2pledger.health.fhir.default_codes import DEFAULT_CODES
from p2pledger.health.fhir.sensitivity import Label
from p2pledger.health.fhir.table_files import TableFile, with_codes, with_names

TITLES = {SNOMED: "SNOMED CT", RXNORM: "RxNorm", LOINC: "LOINC", NDC: "NDC"}
_NLM = "Courtesy of the U.S. National Library of Medicine. RxNorm's terms of service apply."
_LICENCES = {
    SNOMED: "Contains SNOMED CT, copyright SNOMED International. Pass it on only as your licence allows.",
    LOINC: "Contains LOINC, copyright Regenstrief Institute, Inc. and the LOINC Committee. See loinc.org/license.",
    RXNORM: _NLM,
    NDC: _NLM,
}


@dataclass(slots=True)
class DerivedTable:
    """A table while it is being built."""

    system: str
    source: str
    codes: set[str] = field(default_factory=set)
    """All codes of the release. Those without labels are ordinary."""
    labels: defaultdict[str, set[Label]] = field(default_factory=lambda: defaultdict(set))
    names: dict[str, Labels] = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)

    @property
    def file_name(self) -> str:
        return TITLES[self.system].lower().replace(" ", "-") + ".toml"

    def label(self, code: str, labels: Iterable[Label]) -> None:
        """Add sensitive labels to a code."""
        if sensitive := {*labels} - {"N"}:
            self.labels[code] |= sensitive

    def text(self, roots: Roots, date: str) -> str:
        """Return the content of the table's file."""
        labels: dict[str, Iterable[str]] = dict.fromkeys(self.codes, ())
        for code, own in self.labels.items():  # The table overrides the built-in one, and must not take a label away.
            labels[code] = own.union(look_up(self.system, code, [DEFAULT_CODES]) or ()) - {"N"}
        file = TableFile(1, self.source, date, _LICENCES[self.system], reads_names=True, terms=roots.own_ingredients)
        comment = "Written by 'p2pledger labels build'. To change a label, add a row to a CSV table in this folder."
        return with_names(with_codes(file, self.system, labels), self.names).text(comment)
