"""Write calls, rows and events with the names and types of the contract's source, and ids as their owners' names."""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Any

from p2pledger.contracts.arguments import with_field_names
from p2pledger.contracts.program import Program
from p2pledger.contracts.values import ID, Type, decoder_of, stored_decoder_of
from p2pledger.execution.contract import Call
from p2pledger.health.consent.contracts import AccessRequest, ConsentGrant
from p2pledger.health.deployed import keys
from p2pledger.health.deployed.calls import ContractCall, ContractEmitted
from p2pledger.health.deployed.changes import Deploy
from p2pledger.health.deployed.proposals import ContractPropose
from p2pledger.health.identity.credentials import CredentialIssue
from p2pledger.health.identity.directory import IdentityRegister
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.sim.deployed.faults import locate_fault
from p2pledger.sim.deployed.programs import Programs
from p2pledger.sim.deployed.results import Results
from p2pledger.sim.deployed.typed_calls import TypedCall
from p2pledger.sim.history import Request
from p2pledger.sim.notation import Notation, shortened
from p2pledger.state.view import StateView

TEXT_MAX = 1_000
"""Calls and rows may be longer than other operations in a report, because a single hash takes 64 characters."""


class ContractNotation(Notation):
    """The notation of a `ContractWorkload`. What does not belong to its programs is written as Python would."""

    def __init__(self, programs: Programs, results: Results) -> None:
        self._programs, self._results = programs, results
        self.names: dict[bytes, str] = {}
        """The name of each member and person, by id and by key."""
        self.senders: dict[bytes, int | str] = {}
        """The index of each member and the name of each person, by key."""

    def call(self, request: Request) -> TypedCall | None:
        if len(request.operations) != 1 or not isinstance(call := request.operations[0], ContractCall):
            return None
        if (decoded := self._decoded(call)) is None:
            return None
        (program, values), result = decoded, self._results.of(request)
        given = zip(program.actions[call.action].inputs.items(), values, strict=True)
        emitted = [decode(ContractEmitted, data, limits.STATE_VALUE_BYTES_MAX) for data in request.events]
        rows = [(program.rows[event.row], event) for event in emitted]
        return TypedCall(
            self._programs.label(call.name, call.action),
            {name: with_field_names(value, kind) for (name, kind), value in given},
            self.senders.get(request.sender),
            tuple((event.row, with_field_names(decoder_of(row)(event.fields), row)) for row, event in rows),
            "" if result is None else result.reason,
        )

    def operations(self, operations: Sequence[object], sender: bytes) -> str:
        text = shortened(", ".join(map(self._operation, operations)), TEXT_MAX)
        return f"{text} by {self.names[sender]}" if text and sender in self.names else text

    def result(self, request: Request) -> str:
        return str(self._results.of(request) or super().result(request))

    def events(self, events: Sequence[bytes]) -> str:
        return shortened(", ".join(map(self._event, events)), TEXT_MAX)

    def change(self, key: bytes, before: bytes | None, after: bytes | None) -> str | None:
        if not key.startswith(keys.ROW):
            return None
        name, _, rest = key.removeprefix(keys.ROW).partition(b"\0")
        for program in self._programs.versions(name.decode()):
            for table, schema in program.tables.items():
                if rest.startswith(schema.prefix):
                    found = self._value(decoder_of(schema.key)(rest.removeprefix(schema.prefix)), schema.key)
                    decode_value = stored_decoder_of(schema.value)
                    old, new = (
                        "no row" if data is None else self._value(decode_value(data), schema.value)
                        for data in (before, after)
                    )
                    return f"it changed {self._programs.label(name.decode(), table)}[{found}] from {old} to {new}"
        return None

    def circumstances(self, request: Request, call: Call, before: StateView) -> Sequence[str]:
        result = self._results.of(request)
        if result is None or result.kind != "faulted":
            return ()
        fault = locate_fault(self._programs, request, result, call, before)
        if fault is None:
            return ()
        key = fault.key and ",".join(self._hex_names.get(part, part) for part in fault.key.split(","))
        return [line.strip() for line in str(replace(fault, key=key)).splitlines()]

    @property
    def _hex_names(self) -> dict[str, str]:
        return {known.hex(): name for known, name in self.names.items()}

    def _operation(self, operation: object) -> str:
        match operation:
            case ContractCall():
                return self._call(operation)
            case ContractPropose(name, Deploy(use)):
                return f"a proposal of the {use} {name}"
            case AccessRequest():
                asked = f"purpose={operation.purpose!r}, records={operation.n_records}"
                return f"access({self._id(operation.pid)}, {asked}, is_sensitive={bool(operation.labels)})"
            case IdentityRegister():
                return f"a registration as {operation.kind} at {self._id(operation.organisation)}"
            case CredentialIssue():
                return f"a credential as {operation.role} for {self._id(operation.subject)}"
            case ConsentGrant():
                return f"a consent for the records of {self._id(operation.pid)}"
        return shortened(repr(operation))

    def _decoded(self, call: ContractCall) -> tuple[Program, tuple[Any, ...]] | None:
        """Return a call's program and arguments, or None: a workload may send malformed calls on purpose."""
        program = self._programs.by_hash(call.program)
        if program is None or call.action not in program.actions:
            return None
        try:
            return program, program.actions[call.action].decode_arguments(call.arguments)
        except InvalidInput:
            return None

    def _call(self, call: ContractCall) -> str:
        if (decoded := self._decoded(call)) is None:
            return shortened(repr(call))
        action, values = decoded[0].actions[call.action], decoded[1]
        fields = self._fields(action.inputs, values, action.inputs.values())
        return f"{self._programs.label(call.name, call.action)}({fields})"

    def _event(self, data: bytes) -> str:
        try:
            event = decode(ContractEmitted, data, limits.STATE_VALUE_BYTES_MAX)
        except InvalidInput:  # The chain's own events, such as that of a vote.
            return repr(data)
        program = self._programs.by_hash(event.program)
        if program is None:
            return repr(event)
        return self._value(decoder_of(program.rows[event.row])(event.fields), program.rows[event.row])

    def _value(self, value: Any, kind: Type) -> str:
        if kind.fields:
            return f"{kind.name}({self._fields(kind.fields, value, kind.parts)})"
        if kind.is_tuple:
            items = [self._value(item, kind.parts[0]) for item in value]
            return f"({', '.join(items)}{',' * (len(items) == 1)})"
        if kind.parts:  # A compound key.
            return ", ".join(self._value(item, part) for item, part in zip(value, kind.parts, strict=True))
        if isinstance(value, bytes):
            return self._id(value) if kind == ID else value.hex()
        return repr(value)

    def _fields(self, names: Iterable[str], values: Iterable[Any], kinds: Iterable[Type]) -> str:
        fields = zip(names, values, kinds, strict=True)
        return ", ".join(f"{name}={self._value(value, kind)}" for name, value, kind in fields)

    def _id(self, value: bytes) -> str:
        return self.names.get(value) or value.hex()
