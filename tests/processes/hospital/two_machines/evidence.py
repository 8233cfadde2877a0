"""Compare what the clients were told with what the chain, the patients' own commands and the charts say afterwards.

Each function returns what is missing, which is nothing once the hospital has caught up.
"""

import json
import os
import pickle
import tempfile

import trio

from p2pledger.cli.common.connection import own_node
from p2pledger.client.access_marks import stem_of
from p2pledger.client.ledger import open_ledger
from p2pledger.custodian.patients.index import PeopleTable
from p2pledger.custodian.service.database import open_tables
from p2pledger.health import state_keys
from p2pledger.health.access.leases import LEASE, closes_in, is_opening
from p2pledger.home.home import Home
from p2pledger.wallet.keyring import Custodian
from tests.generated.maintenance.processes import Failure, fork
from tests.processes.hospital.two_machines.installation import HOME
from tests.processes.hospital.two_machines.load import values_in
from tests.processes.hospital.two_machines.patients import first_records


def proven_log(hospital, patient):
    """Return the lines of a patient's log that the chain proves, and whether it has no newer ones."""

    async def fetch(_, ledger):
        log = await ledger.log(bytes.fromhex(patient.pid))
        return [(line.sequence, line.access_id, line.purpose) for line in log.lines], _unclosed(log), not log.newer

    return _at_the_node(hospital, fetch)


def _unclosed(log):
    lines = (*log.lines, *log.newer)
    return [line.time_ms for line in lines if is_opening(line) and line.sequence not in closes_in(lines)]


def unclosed_leases(hospital, patient, opened_before_ms):
    count = sum(time_ms < opened_before_ms for time_ms in proven_log(hospital, patient)[1])
    return [f"{count} of {patient.name}'s leases are not closed"] if count else []


def missing_accesses(hospital, patient, reads, writes):
    """Check as the patient would: her command verifies every closed lease, and lists every answer and write."""
    lines, unclosed, is_current = proven_log(hospital, patient)
    if unclosed or not is_current:
        return [f"{len(unclosed)} of {patient.name}'s leases are not closed, or her log is not proven to its end"]
    done = patient.audit_details()
    if done.status:
        return [str(done)]
    rows, logged = {row["application"]: row for row in done.json}, {stem_of(access) for _, access, _ in lines}
    found = [f"{tag} is not listed" for tag in (*reads, *writes) if tag not in rows]
    found += [
        f"{tag} is listed as {rows[tag]['what']}" for tag in writes if tag in rows and rows[tag]["what"] != "create"
    ]
    for tag in filter(rows.__contains__, reads):
        accesses = [bytes.fromhex(one) for one in rows[tag]["accesses"]]
        if sorted(name.split("/")[1] for name in rows[tag]["records"]) != first_records(patient.name):
            found.append(f"{tag} is listed with the records {rows[tag]['records']}")
        if not accesses or not logged.issuperset(map(stem_of, accesses)):
            found.append(f"{tag} is not in the proven log")
        if any(one.startswith(LEASE) for one in accesses) and not rows[tag]["proven"]:
            found.append(f"{tag} is not proven by its lease")
    if hospital.mode == "overlay" and reads and not any(row["proven"] for row in done.json):
        found.append(f"no read of {patient.name}'s chart had a lease")
    return found


def missing_emergencies(hospital, patient, count):
    logged = sum(purpose == "BTG" for _, _, purpose in proven_log(hospital, patient)[0])
    return [f"{patient.name}'s log has {logged} emergency accesses instead of {count}"] * (logged != count)


def missing_writes(doctor, patient, tags):
    """Each acknowledged write must be in the chart exactly once."""
    target, values = f"Observation?patient={patient.name}&_count=100", []
    while target:
        status, _, body = doctor.ask(target, "check")
        if status != 200:
            return [f"{patient.name}'s chart cannot be read: {body}"]
        values += values_in(body)
        target = next((link["url"] for link in json.loads(body)["link"] if link["relation"] == "next"), "")
    return [f"{tag} is in the chart {values.count(tag)} times" for tag in tags if values.count(tag) != 1]


def missing_admissions(hospital, tags):
    """Each acknowledged admission must be in the identifier table, and its patient on the chain."""

    async def check(home, ledger):
        custodian = Custodian.of_box_seed(home.card.organisation, home.office().box.seed)
        table, found = PeopleTable(open_tables(home, custodian)), []
        for tag in tags:
            if (person := table.find("urn:city", tag)) is None:
                found.append(f"{tag} is not in the identifier table")
            elif await ledger.current(state_keys.identity(person.pid)) is None:
                found.append(f"{tag} is not on the chain")
        return found

    return _at_the_node(hospital, check)


def _at_the_node(hospital, work):
    """Run `work` with the home and a ledger client. It is forked, because this process must have no threads."""

    async def with_ledger():
        home = Home.load(HOME, {})
        async with open_ledger(home.founding, [own_node(home)], home.office().account) as ledger:
            return await work(home, ledger)

    with tempfile.TemporaryFile() as result, tempfile.TemporaryFile() as errors, hospital.one.entered():
        child = fork(lambda: os.write(result.fileno(), pickle.dumps(trio.run(with_ledger))), errors, errors)
        has_failed = os.waitpid(child, 0)[1]
        for file in (result, errors):
            file.seek(0)
        if has_failed:
            raise Failure(errors.read().decode())
        return pickle.load(result)
