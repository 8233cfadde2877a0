"""The built-in tables as the constants that release 0.4.0 had. Only its import paths lead here (`moved.py`)."""

import msgspec

from p2pledger.health.fhir import code_systems
from p2pledger.health.fhir.table_files import TableFile
from p2pledger.health.fhir.tables import shipped_text

_TERMS, _NAMES, _COMMON, _PRODUCTS = (
    TableFile.parse(shipped_text(f"{name}.toml"), name) for name in ("terms", "medicine-names", "common-codes", "ndc")
)


def _codes_by_label(file: TableFile, system: str) -> dict[str, str]:
    return {label: codes.replace("*", "") for label, codes in file.codes[system].items()} | {"N": file.ordinary[system]}


def _terms_by_label() -> dict[str, str]:
    lists = (_TERMS.terms, msgspec.toml.decode(shipped_text("roots.toml"))["ingredients"])
    return {label: ", ".join(one[label] for one in lists if label in one) for label in lists[0] | lists[1]}


TERMS = _terms_by_label()
OTHER_NAMES = _TERMS.ordinary_medicines
BRANDS = _NAMES.names
MEDICINES = {"N": _NAMES.ordinary_medicines}
LOINC = _codes_by_label(_COMMON, code_systems.LOINC)
RXNORM = _codes_by_label(_COMMON, code_systems.RXNORM)
SNOMED = _codes_by_label(_COMMON, code_systems.SNOMED)
NDC = _codes_by_label(_PRODUCTS, code_systems.NDC)
