"""Derive tables from a terminology server's expansions.

An expansion has a hierarchy and names, but no maps, history or other relationships. So release files give more.
"""

import json
from collections.abc import Callable, Iterable, Iterator
from tempfile import TemporaryFile
from typing import IO

from p2pledger.custodian.terminology import loinc, rxnorm, snomed
from p2pledger.custodian.terminology.derived import TITLES, DerivedTable
from p2pledger.custodian.terminology.expansions import ExpansionFailed, Member, NotOnServer, TerminologyServer
from p2pledger.custodian.terminology.graph import Graph, of_narrowest_roots
from p2pledger.custodian.terminology.names import distinctive_names
from p2pledger.custodian.terminology.roots import Roots
from p2pledger.health.fhir.code_systems import LOINC, RXNORM, SNOMED
from p2pledger.primitives.errors import InvalidInput


def derive_from_server(server: TerminologyServer, roots: Roots, warn: Callable[[str], None]) -> Iterator[DerivedTable]:
    """Yield a table for each system that the server has. Raise InvalidInput at the end if one could not be built."""
    failures, has_any = list[str](), False
    for system, derive in ((SNOMED, _snomed), (RXNORM, _rxnorm), (LOINC, _loinc)):
        table = DerivedTable(system, server.url)
        try:
            with TemporaryFile("w+") as spool:
                derive(_Build(table, server, roots, spool))
        except ExpansionFailed as error:
            is_absent = isinstance(error, NotOnServer) and not table.codes
            report = warn if is_absent else failures.append
            report(f"no table of {TITLES[system]} was built, because {error}")
            continue
        if table.codes:
            has_any = True
            yield table
        else:
            warn(f"no table of {TITLES[system]} was built, because the server lists no codes of it")
    if failures:
        raise InvalidInput(f"{'; '.join(failures)}. Correct that on the server, or use the release files")
    if not has_any:
        raise InvalidInput(f"{server.url} expands neither SNOMED CT, RxNorm nor LOINC; is it the server's base URL?")


class _Build:
    """One table's build. The names wait in a file, because there can be millions."""

    def __init__(self, table: DerivedTable, server: TerminologyServer, roots: Roots, spool: IO[str]) -> None:
        self.table, self.server, self.roots, self._spool = table, server, roots, spool

    def add(self, members: Iterable[Member]) -> set[str]:
        """Add concepts with the labels of their English names, and return their codes."""
        codes = set()
        for one in members:
            codes.add(one.code)
            if one.code not in self.table.codes:
                self.table.codes.add(one.code)
                self.table.label(one.code, self.roots.of_name(one.english))
                self._spool.write(json.dumps(one) + "\n")
        return codes

    def choose_names(self) -> None:
        """Set the table's names, once all labels are known."""
        self.table.names = distinctive_names(self._names, self.table.labels, self.roots.of_name)

    def _names(self) -> Iterator[tuple[str, str]]:
        self._spool.seek(0)
        for code, _, names in map(json.loads, self._spool):
            yield from ((code, name) for name in {*map(snomed.without_tag, names)})


def _snomed(build: _Build) -> None:
    table, roots = build.table, build.roots
    below, unknown, refusal = {}, {}, None
    for root in roots.snomed:
        try:
            below[root] = build.add(build.server.expand(SNOMED, "concept", "is-a", root))
        except NotOnServer as error:
            unknown[root] = error
    try:
        build.add(build.server.expand(SNOMED))
    except ExpansionFailed as error:
        if not table.codes:
            raise
        refusal = error
    if not table.codes:
        return
    # In both cases, the table would call the concepts below a root ordinary.
    for root in (one for one in unknown if one in table.codes):
        raise unknown[root]
    if not any(codes - {root} for root, codes in below.items()):
        raise ExpansionFailed("the server lists no concepts below the roots, and may still be indexing them")
    # Some versions of HAPI leave the root out of its own expansion.
    below = {root: codes | {root} for root, codes in below.items() if codes or root in table.codes}
    snomed.warn_of_missing_roots(table, roots, below)
    for code, labels in of_narrowest_roots(below, roots.snomed).items():
        table.label(code, labels)
    build.choose_names()
    if refusal is not None:  # Without the ordinary names, nobody knows which phrases are ambiguous.
        table.names = {f"^ {key.strip('^$ ')} $": labels for key, labels in table.names.items()}
        table.warnings.append(f"medicines and other codes outside the roots stay unclassified, because {refusal}")


def _rxnorm(build: _Build) -> None:
    names = {one.code: one.english for one in build.server.expand(RXNORM) if one.english}
    rxnorm.label_products(build.table, names, Graph(), build.roots)


def _loinc(build: _Build) -> None:
    if not build.add(one for one in build.server.expand(LOINC) if one.english):
        return
    empty, refusals, has_classes = [], [], False
    for kind in (*build.roots.loinc_classes, loinc.TOXICOLOGY):
        members = list[Member]()
        for name in (kind, f"PANEL.{kind}"):
            try:
                members += build.server.expand(LOINC, "CLASS", "=", name)
            except NotOnServer as error:  # Not every class has panels.
                refusals.append(error)
        has_classes |= bool(members)
        for one in members:
            build.table.label(one.code, loinc.labels_of_term(kind, one.english, build.roots))
        empty += [] if members else [kind]
    if refusals and not has_classes:
        raise refusals[0]
    loinc.warn_of_empty_classes(build.table, empty)
    build.choose_names()
    build.table.names = {key: one for key, one in build.table.names.items() if loinc.is_full_name(key.strip("^$"))}
