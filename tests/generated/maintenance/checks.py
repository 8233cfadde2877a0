"""What must be true after every step, as readers, patients and operators see it.

A record that opens although it is erased or blocked, or a log that has changed, fails the sequence at once. A record or
a log that is out of reach fails it if `doctor` passes meanwhile, or if it stays out of reach.
"""

import json
import re
import time
from pathlib import Path

from tests.generated.maintenance.assertions import check_certified, check_details
from tests.generated.maintenance.consortium import CUSTODIAN, HOLDER
from tests.generated.maintenance.procedures import follow_advice
from tests.generated.maintenance.processes import PATIENCE_S, Failure, note, run
from tests.generated.maintenance.world import OutOfReach

DENIED = 4
EMERGENCY_S = 10
"""How soon after a failure of the database breaking the glass must work."""


def check(world, member):
    """Check every patient's records, restrictions and log. `member` is the one whose node must prove the logs."""
    for one in world.consortium.running:
        one.require_running()
    _check_doctor_warns(world, member)
    for patient in world.patients.values():
        _check_erased(world, patient)
        for part in (_check_records, _check_restriction):
            _eventually(world, world.consortium.custodian, part, patient)
    for patient in world.patients.values():
        _eventually(world, member, _check_log, patient, member)
    if world.stores is not None:
        check_certified(world)
        for patient in world.patients.values():
            for part in (_check_glass, check_details):
                _eventually(world, world.consortium.custodian, part, patient)


def read_charts(world):
    """Have the doctor read every chart, and wait until the patients' details show it."""
    for part in (_check_restriction, check_details):
        for patient in world.patients.values():
            _eventually(world, world.consortium.custodian, part, patient)


def check_outage(world, began_s, cause):
    """While the database is half broken, an emergency opens, a block holds, and `doctor` names the cause."""
    check_emergency(world, began_s)
    check_emergency(world, began_s, world.gateway.newcomers.pop())
    for patient in world.patients.values():
        _eventually(world, world.consortium.custodian, _check_restriction, patient)
    findings = world.consortium.custodian.run("doctor").json["findings"]
    if not any(cause in one["reason"] for one in findings):
        raise Failure(f"doctor does not name the cause ({cause}): {findings}")


def check_emergency(world, began_s, doctor="doctor"):
    """Break the glass until it has worked three times running. No attempt may fail once the time is up."""
    opened = 0
    while opened < 3:
        status, is_shown = world.gateway.break_glass("p1", doctor)
        if not is_shown and time.monotonic() > began_s + EMERGENCY_S:
            raise Failure(f"{EMERGENCY_S} s after the failure, {doctor} still gets {status} for breaking the glass")
        note(f"{time.monotonic() - began_s:.1f} s after the failure, breaking the glass has got {status}")
        opened = opened + 1 if is_shown else 0
        time.sleep(0.3)


def _check_glass(world, patient):
    status, is_shown = world.gateway.break_glass(patient.name)
    if not is_shown:
        raise OutOfReach(f"breaking the glass for {patient.name} gets {status}")


def _check_doctor_warns(world, member):
    done, lost = member.run("doctor"), world.consortium.lost
    if done.status not in (0, 1):
        raise Failure(str(done))
    if done.status == 0 and lost is not None and lost.is_validator and member.is_validator:
        time.sleep(3)  # Nodes report a peer that has been away for this long.
        if member.run("doctor").status == 0:
            raise Failure(f"doctor passes at {member.name} while the machine of {lost.name} is lost")
    if done.status == 0 and member.unsaved_keys:
        raise Failure(f"doctor passes at {member.name}, whose newest backup lacks a current key")


def _eventually(world, member, part, *arguments):
    """Run a check until nothing is out of reach. `doctor` must not pass at `member` between two such attempts."""
    deadline_s, has_passed = time.monotonic() + PATIENCE_S, False
    while True:
        try:
            return part(world, *arguments)
        except OutOfReach as error:
            doctor = member.run("doctor")
            if has_passed and doctor.status == 0:
                raise Failure(f"doctor passes at {member.name}, but {error}") from None
            if time.monotonic() > deadline_s:
                raise Failure(f"for {PATIENCE_S} s, {error}. doctor says: {doctor.json['findings']}") from None
            has_passed = doctor.status == 0
            if not has_passed and not follow_advice(world, member, doctor.json["findings"]):
                time.sleep(2)


def _get(world, patient, wallet, at, *selection):
    """Run `record get`, which must find the vault and all nodes but one. Return it with the decrypted resources."""
    folder, person = Path(world.new_name("read")), world.person(wallet, at, world.consortium.voters()[-1])
    done = run("record", "get", *selection, "--purpose", "TREAT", "--to", folder, *person)
    for words, line in re.findall(r"^(.*); height \d+, line (\d+) of the patient's log", done.stderr, re.MULTILINE):
        if int(line) in patient.decisions:
            raise Failure(f"line {line} of {patient.name}'s log was written twice")
        patient.decisions[int(line)] = words.startswith("ALLOWED")
    return done, [json.loads(path.read_text()) for path in folder.glob("*")]


def _check_records(world, patient):
    if not patient.records:
        return
    anew = ("--index", patient.index, "--all", "--card", f"{patient.name}.consent", "--for", "12h")
    selection = anew if patient.access is None else ("--access", patient.access)
    done, opened = _get(world, patient, "reader", HOLDER, *selection, "--keep")
    if done.status:
        raise OutOfReach(f"{patient.name}'s records do not open: {done}")
    patient.access = patient.access or re.search(r"access (\w{32})", done.stderr)[1]
    wanted = [one.resource for one in patient.records]
    if sorted(opened, key=lambda one: one["id"]) != sorted(wanted, key=lambda one: one["id"]):
        raise Failure(f"the reader got {opened} of {patient.name}, instead of {wanted}")


def _check_erased(world, patient):
    """Try every erased record in the vault itself, where no validator guards it."""
    for record in patient.erased:
        if world.consortium.custodian.run("record", "open", record.ref, "--offline").status == 0:
            raise Failure(f"the erased record {record.ref} opens at the custodian")


def _check_restriction(world, patient):
    """The custodian's staff must be denied while the patient blocks them, and be served otherwise."""
    status, is_shown = world.gateway.read(patient.name)
    patient.gateway_reads += is_shown and world.stores is None  # Under leases, `check_details` accounts for each.
    if is_shown and patient.block is not None:
        raise Failure(f"the gateway shows {patient.name}'s chart to a doctor who is blocked")
    if status != (200 if patient.block is None else 403) or is_shown != (status == 200):
        raise OutOfReach(f"the gateway answers a search for {patient.name} with {status}")


def check_denials(world):
    """Ask the validators for the erased records, and for blocked charts. Only the chain's state decides this."""
    for patient in world.patients.values():
        card = ("--card", f"{patient.name}.consent")
        requests = [("reader", HOLDER, "--index", one.index, "--record", one.ref, *card) for one in patient.erased]
        if patient.block is not None:
            requests.append(("staff", CUSTODIAN, "--index", patient.index, "--all", "--declare"))
        for request in requests:
            done, opened = _get(world, patient, *request)
            if done.status != DENIED or opened:
                raise Failure(f"a request for erased or blocked records was not denied: {done}")


def _check_log(world, patient, member):
    done = run("audit", "log", *world.person(patient.name, CUSTODIAN, member))
    if done.status:
        raise OutOfReach(f"{member.name} does not prove {patient.name}'s log: {done}")
    log = [(row["line"], row["when"], row["person"], row["decision"].startswith("ALLOWED")) for row in done.json]
    allowed = {line: is_allowed for line, _, _, is_allowed in log}
    numbers = [*allowed]
    if numbers and numbers != [*range(numbers[0], numbers[0] + len(log))]:
        raise Failure(f"{patient.name}'s log at {member.name} has a gap: {numbers}")
    if log[: len(patient.log)] != patient.log[: len(log)]:
        raise Failure(f"{patient.name}'s log at {member.name} has changed from {patient.log} to {log}")
    if any(allowed.get(line, told) != told for line, told in patient.decisions.items()):
        raise Failure(f"{patient.name}'s log is {log}, but readers were told {patient.decisions}")
    at_the_gateway = sum(is_allowed for line, is_allowed in allowed.items() if line not in patient.decisions)
    is_short = len(log) < len(patient.log) or not patient.decisions.keys() <= allowed.keys()
    if is_short or at_the_gateway < patient.gateway_reads:
        raise OutOfReach(
            f"{patient.name}'s log at {member.name} lacks accesses: it has {len(log)} lines, readers were told of the "
            f"lines {[*patient.decisions]}, and {at_the_gateway} of {patient.gateway_reads} gateway reads are in it"
        )
    patient.log = log
