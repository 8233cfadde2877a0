"""Run a contract or policy in a unit test, with the checker and interpreter that nodes use but without a chain."""

from collections.abc import Sequence
from typing import Any

from p2pledger.contracts import Access, Call, Unmet
from p2pledger.contracts.arguments import encode_arguments, encode_key, with_field_names
from p2pledger.contracts.checker import check
from p2pledger.contracts.interpreter import Aborted, Run
from p2pledger.contracts.parser import translate
from p2pledger.contracts.program import Function
from p2pledger.contracts.values import decoder_of
from p2pledger.primitives.errors import InvalidInput

Events = list[tuple[str, dict[str, Any]]]
"""The name and fields of each emitted row."""


class Sandbox:
    """One program with its tables in memory. As on a chain, a refused call changes nothing and integers overflow."""

    def __init__(self, source: str, file: str = "contract") -> None:
        self.program = check(translate(source, file))
        self._rows: dict[bytes, bytes | None] = {}

    def call(self, action: str, call: Call, /, *arguments: Any, **named: Any) -> Events:
        """Call an action and return its events. Raise Unmet with the reason if it refuses or faults."""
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

    def _run(self, functions: Sequence[Function], first: Call | Access, arguments: bytes) -> Events:
        run, rows = Run(self._rows, b""), self.program.rows
        try:
            for function in functions:
                function(run, first, *function.decode_arguments(arguments))
        except Aborted as aborted:
            raise Unmet(self.program.reasons[aborted.reason]) from None
        self._rows.update(run.writes)
        return [(name, with_field_names(decoder_of(rows[name])(data), rows[name])) for name, data in run.events]
