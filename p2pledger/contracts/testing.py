"""Run a contract or policy in a unit test, with the checker and interpreter that nodes use but without a chain."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from p2pledger.contracts import Access, Call, Unmet
from p2pledger.contracts.arguments import checked_value, encode_arguments, encode_key, with_field_names
from p2pledger.contracts.checker import check
from p2pledger.contracts.compatibility import foreign_obstacles, upgrade_obstacles
from p2pledger.contracts.faults import Fault, Source, describe
from p2pledger.contracts.interpreter import Aborted, Read, Run
from p2pledger.contracts.listing import Listing, Row
from p2pledger.contracts.parser import translate
from p2pledger.contracts.program import Function, Program
from p2pledger.contracts.values import decoder_of
from p2pledger.contracts.words import require_words
from p2pledger.primitives.errors import InvalidInput
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import NOTHING

Events = list[tuple[str, dict[str, Any]]]
"""The name and fields of each emitted row."""


class Faulted(Unmet):
    """A call ended with a fault, such as a missing row. `fault` and the exception's note say where."""

    def __init__(self, fault: Fault) -> None:
        super().__init__(fault.reason)
        self.fault = fault
        self.add_note(str(fault))


class Sandbox:
    """One program with its tables in memory. As on a chain, a refused call changes nothing and integers overflow."""

    def __init__(self, source: str, file: str = "contract", others: "Mapping[str, Sandbox] | None" = None) -> None:
        """Check a program. `others` has the contracts whose public tables it reads, by their names."""
        self._others = dict(others or {})
        self._source = Source(source, file)
        self.program = self._checked(self._source)
        self._rows = Overlay(NOTHING)
        self._is_retired = False
        self._words = set(self.program.words)
        """The words of all versions."""

    def upgrade(self, source: str, file: str = "contract") -> None:
        """Replace the program and keep the rows. Raise InvalidInput if a chain would refuse the upgrade."""
        program = self._checked(Source(source, file))
        _require_none(upgrade_obstacles(self.program, program))
        self.program, self._source = program, Source(source, file)
        self._words |= program.words

    def retire(self) -> None:
        """Retire the contract, so that a test can see what happens to the contracts that read its tables."""
        self._is_retired = True

    def call(self, action: str, call: Call, /, *arguments: Any, **named: Any) -> Events:
        """Call an action and return its events. Raise Unmet with the reason if it refuses, or Faulted if it faults."""
        function = self.program.actions[action]
        return self._run([function], call, encode_arguments(function, arguments, named))

    def decide(self, access: Access, /, *settings: Any, **named: Any) -> None:
        """Run a policy's `admits` and `holds` for a new access. Raise Unmet with the reason if it denies."""
        hooks = [self.program.hooks[role] for role in ("admits", "holds") if role in self.program.hooks]
        if not hooks:
            raise InvalidInput("this program is not a policy: it has no @admits or @holds function")
        self._run(hooks, access, encode_arguments(hooks[0], settings, named))

    def row(self, table: str, key: Any) -> Any:
        """Return the value under a key, as a dictionary if it has fields, or None if there is none."""
        schema = self.program.tables[table]
        data = self._rows.get(encode_key(schema, key))
        return None if data is None else with_field_names(schema.decode(data), schema.value)

    def rows(self, source: str, /, *equal: Any) -> list[Row]:
        """List a table or an index as a client does, narrowed by the first parts of its key or its first fields."""
        listing = Listing(self.program, source, equal)
        rows = [listing.row(key, self._rows.get(key) or b"") for _, key in listing.entries(self._rows, b"")]
        if not rows:  # A test's `Call` may have brought in any string.
            require_words(listing.words, self.program, self._has_word)
        return rows

    def _has_word(self, word: str) -> bool:
        return word in self._words or any(other._has_word(word) for other in self._others.values())

    def _checked(self, source: Source) -> Program:
        program = check(translate(*source))
        for foreign in program.foreign.values():
            if foreign.contract not in self._others:
                raise InvalidInput(f"this program reads the contract {foreign.contract}; pass its sandbox in `others`")
            _require_none(foreign_obstacles(foreign, self._others[foreign.contract].program))
        return program

    def _rows_of(self, contract: str) -> Read | None:
        other = self._others[contract]
        return None if other._is_retired else other._rows.get

    def _run(self, functions: Sequence[Function], first: Call | Access, arguments: bytes) -> Events:
        if self._is_retired:
            raise InvalidInput("this program is retired and takes no more calls")
        run, rows = Run(self._rows, b"", self._rows_of), self.program.rows
        if self.program.language > 1:  # An Id of another length would garble the keys of indexes and ordered tables.
            name, kind = next(iter(functions[0].parameters.items()))
            first = checked_value(name, first, kind)
        try:
            for function in functions:
                function(run, first, *function.decode_arguments(arguments))
        except Aborted as aborted:
            if self.program.is_fault(aborted.reason):
                raise Faulted(describe(aborted, self.program, self._source)) from None
            raise Unmet(self.program.reasons[aborted.reason]) from None
        self._rows.apply(run.writes)
        return [(name, with_field_names(decoder_of(rows[name])(data), rows[name])) for name, data in run.events]


def _require_none(obstacles: Iterable[str]) -> None:
    if found := "\n".join(obstacles):
        raise InvalidInput(found)
