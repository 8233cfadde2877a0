"""Call an action of a deployed contract."""

from functools import partial
from typing import Annotated

from msgspec import Meta

from p2pledger import contracts
from p2pledger.contracts.interpreter import Aborted, Read, Run
from p2pledger.contracts.limits import STEPS_MAX
from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.execution.steps import Metered
from p2pledger.health.deployed import catalogue, keys
from p2pledger.health.deployed.catalogue import Arguments, Identifier, Name
from p2pledger.health.identity import credentials, directory, guardian_state
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.errors import Code, Declined, InvalidInput, Refused
from p2pledger.primitives.ids import AccountKey, Bytes32
from p2pledger.state.view import StateView, Values, Writes


class ContractCall(Metered, frozen=True, tag=114):
    """Call an action of a deployed contract. This must be the only operation in its transaction.

    Sent by an active organisation or identity. Refused with E_NOT_FOUND (no such contract or action), E_STATE (retired,
    or upgraded meanwhile), E_FORMAT (wrong steps or arguments), E_SUSPENDED, E_FROZEN, E_QUOTA (the contract's rows are
    full), or E_CONTRACT plus the number of the contract's own reason.
    """

    name: Name
    program: Bytes32
    """The hash of the version that the caller means."""
    action: Identifier
    steps: Annotated[int, Meta(ge=0, le=STEPS_MAX["action"])]
    """The action's worst-case cost, as the checker computes it."""
    arguments: Arguments

    def cost(self) -> int:
        return self.steps


class ContractEmitted(Record, frozen=True, tag=114):
    """A contract has emitted an event. The program has the names and types of its fields."""

    name: Name
    program: Bytes32
    row: Identifier
    fields: bytes


def call_action(operation: ContractCall, call: Call, state: StateView) -> Outcome:
    """Execute `ContractCall`; see that class for the refusal codes."""
    name, caller = operation.name, caller_of(call.author, call.time_ms, state)
    deployment = catalogue.deployment_of(name, state)
    if deployment is None:
        raise Refused(Code.E_NOT_FOUND)
    if deployment.status == "retired" or deployment.program != operation.program:
        raise Refused(Code.E_STATE)
    action = catalogue.program_of(deployment.program, state).actions.get(operation.action)
    if action is None:
        raise Refused(Code.E_NOT_FOUND)
    if operation.steps != action.steps:
        raise Refused(Code.E_FORMAT)
    run = run_of(name, state)
    try:
        action(run, caller, *action.decode_arguments(operation.arguments))
    except InvalidInput as error:
        raise Refused(Code.E_FORMAT) from error
    except Aborted as aborted:
        raise Declined(aborted.reason) from None
    if run.added_bytes > 0 and size_of(name, state) + run.added_bytes > deployment.bytes_max:
        raise Refused(Code.E_QUOTA)
    events = [encode(ContractEmitted(name, deployment.program, row, fields)) for row, fields in run.events]
    return Outcome(writes_of(name, run, state), events)


def run_of(name: str, state: Values) -> Run:
    """Return an empty run of a deployed program."""
    return Run(state, keys.rows(name), partial(_rows_of, state))


def _rows_of(state: Values, name: str) -> Read | None:
    deployment = catalogue.deployment_of(name, state)
    assert deployment is not None, "a program is adopted only after the contracts that it reads"
    prefix = keys.rows(name)
    return None if deployment.status == "retired" else lambda key: state.get(prefix + key)


def size_of(name: str, state: Values) -> int:
    """Return the bytes that a contract's rows take, including their keys."""
    return int.from_bytes(state.get(keys.size(name)) or b"", "big")


def writes_of(name: str, run: Run, state: Values) -> Writes:
    """Return the rows that a successful run has written, and the contract's new size."""
    if not run.added_bytes:
        return run.writes
    return {**run.writes, keys.size(name): (size_of(name, state) + run.added_bytes).to_bytes(8, "big")}


def roles_of(did: bytes, time_ms: int, state: StateView) -> tuple[str, ...]:
    """Return the sorted roles for which a person has a valid credential."""
    return tuple(sorted({held.role for held in credentials.credentials_of(did, state) if held.is_valid(time_ms)}))


def caller_of(author: AccountKey, time_ms: int, state: StateView) -> contracts.Call:
    """Describe the sender of a call to its contract. Raise Refused if this key may not call contracts now."""
    if not directory.may_act(author, state):
        raise Refused(Code.E_SUSPENDED)
    caller = describe_caller(author, time_ms, state)
    if caller.kind == "patient":
        guardian_state.require_not_frozen(caller.caller, time_ms, state)
    return caller


def describe_caller(author: AccountKey, time_ms: int, state: StateView) -> contracts.Call:
    """Describe an organisation or an identity. This reads only state that the key itself may read."""
    organisation = directory.organisation_by_key(author, state)
    if organisation is not None:
        own = contracts.Id(organisation.id)
        return contracts.Call(own, organisation.kind, own, (), time_ms)
    person = directory.identity_by_key(author, state)
    if person is None:
        raise Refused(Code.E_SUSPENDED)
    did = contracts.Id(person.did)
    if person.kind == "patient":  # Patients do not act for their custodian.
        return contracts.Call(did, person.kind, contracts.Id(bytes(16)), (), time_ms)
    roles = roles_of(did, time_ms, state)
    return contracts.Call(did, person.kind, contracts.Id(person.organisation), roles, time_ms)


CONTRACTS: Contracts = {ContractCall: call_action}
