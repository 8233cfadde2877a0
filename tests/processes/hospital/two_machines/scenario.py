"""The failures, one after the other under one load, and what must hold after each.

A broken promise is noted and the run goes on, so that one run shows as much as it can.
"""

import json
import os
import resource
import signal
import time
from contextlib import ExitStack
from functools import partial
from itertools import pairwise

from tests.generated.maintenance.processes import Failure, note, preload
from tests.processes.hospital.two_machines import evidence
from tests.processes.hospital.two_machines.installation import GUIDE, Hospital, connect
from tests.processes.hospital.two_machines.load import BALANCED, DOCTORS, OK, Doctor, Load, admit, values_in
from tests.processes.hospital.two_machines.patients import MEMBER, SUMMARY, first_records

READS_FAIL_S_MAX, REVOCATION_S_MAX = 10.0, 1.0
PROMOTION_S = 3.0
"""How long the database's failover manager takes to notice that the primary is gone."""
OUTAGE_S = 15.0
"""Long enough for every lock and lease to end."""
PATIENCE_S = 120.0
_SINGLE_JOBS = ("office/enrolment sender", "gateway/subscriptions")
"""A lock that one vault service holds for as long as it runs, and one that a gateway does."""


def run(folder, mode, rules, lost):
    """Return the broken promises."""
    with ExitStack() as stack:
        os.chdir(folder)
        hospital = Hospital(folder, mode, rules, lost == "one", stack)
        preload()
        scenario = Scenario(
            hospital, *((hospital.one, hospital.two) if lost == "one" else (hospital.two, hospital.one))
        )
        try:
            hospital.run_on_one_machine()
            hospital.follow_the_guide(scenario.lost)
            scenario.play()
        except Failure as failure:
            scenario.fail(str(failure))
        for machine in (hospital.one, hospital.two):
            machine.cut_power()
    usages = [resource.getrusage(whose) for whose in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN)]
    note(f"RESULT: {sum(one.ru_utime + one.ru_stime for one in usages):.0f} s of CPU")
    crashed = [log.name for log in folder.glob("*.log") if "Traceback (most recent" in log.read_text()]
    return [*scenario.findings, *(f"{name} has a traceback" for name in crashed)]


class Scenario:
    def __init__(self, hospital, lost, survivor):
        self.hospital, self.lost, self.survivor = hospital, lost, survivor
        self.findings = []
        self._reads, self._phases, self._emergencies = [], [], 0

    def play(self):
        self.check_the_installation()
        self.start_load()
        for step in (self.lose_a_machine_and_the_primary, self.freeze_the_lock_holders, self.lose_the_database):
            self._phases.append((step.__name__.replace("_", " "), time.monotonic()))
            step()
        self.revoke("dan")
        self.compare()

    def check_the_installation(self):
        for machine in (self.hospital.one, self.hospital.two):
            for words in GUIDE.commands("Check it"):
                if (done := machine.run(*words)).status:
                    self.fail(f"on {machine.name}, {done}")

    def start_load(self):
        folder = self.hospital.folder
        self.readers = [self.keep_reading(name, self.doctor(number)) for number, name in enumerate(("ann", "bob"))]
        self.writer = Load("write", partial(self.doctor(2).write, "cleo"), 1.5, folder)
        self.admissions = Load("admission", admit, 1.5, folder)
        self.all_succeed("at first")

    # The failures

    def lose_a_machine_and_the_primary(self):
        hospital, doctor = self.hospital, self.doctor(3, self.lost)
        page_link, export = self.begin_work(doctor)
        held = self.locks()
        hospital.db1.cut_power()
        self.lost.cut_power()
        hospital.primary.stop()
        lost_ms = time.time() * 1000
        time.sleep(PROMOTION_S)
        hospital.standby.promote()
        self.all_succeed("after the failover")
        self.finish_work(self.doctor(3), page_link, export)
        self.await_takeover(held, "while the machine is down")
        if self.lost is not hospital.one:  # Closing a lease needs our own node.
            check = partial(evidence.unclosed_leases, hospital, hospital.patients["ann"], lost_ms)
            self.eventually("while the machine is down", check, pause_s=5)
        self.lost.restore_power()
        hospital.boot(self.lost)
        self.all_succeed("after the machine's return")

    def freeze_the_lock_holders(self):
        """The survivor has taken over the single jobs. Its vault service and gateway freeze, and wake up later."""
        held = self.locks()
        note(f"--- {self.survivor.name} freezes")
        self.survivor.signal(signal.SIGSTOP, "vault", "gateway")
        frozen_s = time.monotonic()
        self.all_succeed("while the lock holders are frozen")
        self.await_takeover(held, "while the lock holders are frozen")
        self.eventually("while the lock holders are frozen", partial(self.missing_admissions, frozen_s))
        self.survivor.signal(signal.SIGCONT, "vault", "gateway")
        self.all_succeed("after the frozen processes woke up")

    def lose_the_database(self):
        hospital = self.hospital
        hospital.db2.cut_power()
        hospital.standby.stop()
        lost_s = time.monotonic()
        self.succeed(self.readers, "without a database")
        for machine in (hospital.one, hospital.two):
            self.open_the_emergency_summary(machine)
        self.revoke("eve")  # Nobody has read her chart yet.
        time.sleep(max(0, lost_s + OUTAGE_S - time.monotonic()))
        self.succeed(self.readers, "long after the database was lost")
        note("--- the database returns")
        hospital.db2.restore_power()
        with hospital.db2.entered():
            hospital.standby.start()
        self.all_succeed("after the database's return")

    def open_the_emergency_summary(self, machine):
        """Open it at the gateway, which asks the chain, and with the command, which logs it only afterwards."""
        hospital, reason = self.hospital, "unconscious on arrival"
        doctor = self.doctor(3, machine, amr=["mfa"], auth_time=int(time.time()))
        status, _, body = doctor.ask("Patient/ann/$summary", "emergency", emergency=reason)
        if (status, body) != (200, SUMMARY):
            self.fail(f"without a database, the gateway on {machine.name} answers an emergency with {status} {body}")
        wallet = ("--wallet", hospital.folder / "doctor.wallet", "--at", MEMBER)
        done = machine.run("access", "emergency", "open", hospital.patients["ann"].pid, "--reason", reason, *wallet)
        # An earlier protocol version could never log this opening, so there it must be refused.
        if (done.status, done.stdout) != ((0, SUMMARY) if hospital.rules >= 4 else (4, "")):
            self.fail(f"without a database, on {machine.name}: {done}")
        self._emergencies += (status == 200) + (done.status == 0)

    def revoke(self, name):
        """Revoke a consent while a doctor reads under it at each gateway."""
        patient, machines = self.hospital.patients[name], (self.hospital.one, self.hospital.two)
        loads = [self.keep_reading(name, self.doctor(3, one), f"-at-{one.name}", 0.1) for one in machines]
        self.succeed(loads, "before the revocation")
        asked_s = time.monotonic()
        patient.succeed("consent", "revoke", patient.consent, "--yes")
        revoked_s = time.monotonic()

        def untried():
            return [f"{one.name} is silent" for one in loads if len(one.attempts(revoked_s + REVOCATION_S_MAX)) < 3]

        self.eventually("after the revocation", untried, pause_s=0.2)
        for load in loads:
            load.stop()
            last_s = max([asked_s, *(one.began_s for one in load.acknowledged())])
            note(f"RESULT: {load.name}: answered for {last_s - asked_s:.2f} s after the command to revoke had started")
            later = {one.result[:3] for one in load.attempts(revoked_s + REVOCATION_S_MAX)}
            if later != {"403"}:
                self.fail(f"{load.name} got {later} more than {REVOCATION_S_MAX} s after the revocation")

    # Work that begins at one gateway and ends at the other

    def begin_work(self, doctor):
        """Return the link to a second page, and that of an export."""
        status, _, page = doctor.ask("Observation?patient=bob&_count=1", "page")
        accepted, headers, body = doctor.ask("Patient/bob/$export?_type=Observation", "export")
        if (status, accepted) != (200, 202):
            raise Failure(f"a search and an export got {page} and {body}")
        (link,) = [one["url"] for one in json.loads(page)["link"] if one["relation"] == "next"]
        return link, headers["content-location"]

    def finish_work(self, doctor, page_link, export):
        def follow_link():
            status, _, body = doctor.ask(page_link, "page")
            return [] if status == 200 and len(values_in(body)) == 1 else [f"the page link gets {body}"]

        def download():
            status, _, body = doctor.ask(export, "export")
            if status == 200:
                status, _, body = doctor.ask(json.loads(body)["output"][0]["url"], "export")
            values = [json.loads(line)["valueString"] for line in body.splitlines() if status == 200]
            return [] if sorted(values) == first_records("bob") else [f"the export gets {status} {body}"]

        self.eventually("at the other gateway", lambda: follow_link() + download())

    # The verdict

    def compare(self):
        hospital, loads = self.hospital, (*self.readers, self.writer, self.admissions)
        for load in loads:
            load.stop()
            wrong = [one for one in load.attempts() if one.result != OK and not one.is_temporary_failure]
            self.fail(*(f"{one.tag} got {one.result}" for one in wrong))
            note(f"RESULT: {load.name}: {len(load.acknowledged())} of {len(load.attempts())} were acknowledged")
        self.measure_interruptions()
        self.eventually("in the end", self.missing_admissions)
        writes = [one.tag for one in self.writer.acknowledged()]
        self.eventually(
            "in the end", lambda: evidence.missing_writes(self.doctor(2), hospital.patients["cleo"], writes)
        )
        check = partial(evidence.missing_emergencies, hospital, hospital.patients["ann"], self._emergencies)
        self.eventually("in the end", check)
        deadline_s = time.monotonic() + PATIENCE_S
        for name, patient in hospital.patients.items():
            reads = [one.tag for whose, load in self._reads if whose == name for one in load.acknowledged()]
            check = partial(evidence.missing_accesses, hospital, patient, reads, writes if name == "cleo" else [])
            self.eventually("in the end", check, pause_s=5, deadline_s=deadline_s)

    def measure_interruptions(self):
        """Find the longest time that each client went without success, for each failure."""
        for (phase, began_s), (_, ended_s) in pairwise([*self._phases, ("", time.monotonic())]):
            for load in (*self.readers, self.writer, self.admissions):
                times = [*(one.ended_s for one in load.acknowledged()), load.attempts()[-1].ended_s]
                gap_s = max((b - a for a, b in pairwise(times) if began_s <= b < ended_s), default=0)
                note(f"RESULT: {phase}: {load.name} waited for at most {gap_s:.1f} s")
                if load in self.readers and gap_s > READS_FAIL_S_MAX:
                    self.fail(f"{phase}: {load.name} failed for {gap_s:.1f} s")

    def missing_admissions(self, since_s=0.0):
        return evidence.missing_admissions(self.hospital, [one.tag for one in self.admissions.acknowledged(since_s)])

    # Tools

    def doctor(self, number, machine=None, **claims):
        token = self.hospital.issuer.token(DOCTORS[number], "user/*.cruds", **claims)
        return Doctor(token, BALANCED if machine is None else f"{machine.host}:8443")

    def keep_reading(self, patient, doctor, where="", pause_s=0.5):
        load = Load(f"read-{patient}{where}", partial(doctor.read, patient), pause_s, self.hospital.folder)
        self._reads.append((patient, load))
        return load

    def locks(self):
        """Return the token of the lock of each job in _SINGLE_JOBS."""
        query = (
            "SELECT kind, token FROM p2pledger_custodian.locks UNION SELECT kind, token FROM p2pledger_gateway.locks"
        )
        with connect(self.hospital.standby) as database:
            return {kind: token for kind, token in database.execute(query) if kind in _SINGLE_JOBS}

    def await_takeover(self, held, when):
        def left_behind():
            now = self.locks()
            return [f"nobody has taken over {job}" for job in _SINGLE_JOBS if now.get(job) in (None, held[job])]

        self.eventually(when, left_behind)

    def all_succeed(self, when):
        self.succeed([*self.readers, self.writer, self.admissions], when)

    def succeed(self, loads, when):
        """Wait until each load has had three more successes, which is enough to have met both machines."""
        since_s = time.monotonic()

        def failing():
            return [f"{one.name} gets {one.attempts()[-1:]}" for one in loads if len(one.acknowledged(since_s)) < 3]

        self.eventually(when, failing, pause_s=0.2, deadline_s=since_s + PATIENCE_S / 2)

    def eventually(self, when, check, pause_s=2.0, deadline_s=None):
        """Repeat a check until it finds nothing, and fail with what it still finds at the deadline."""
        deadline_s = deadline_s or time.monotonic() + PATIENCE_S
        while (found := check()) and time.monotonic() < deadline_s:
            self.hospital.require_running()
            time.sleep(pause_s)
        self.fail(*(f"{when}, {one}" for one in found))

    def fail(self, *findings):
        shown = [one[:600] for one in findings[:5]] + [f"and {len(findings) - 5} more like it"] * (len(findings) > 5)
        for one in shown:
            note(f"FAILED: {one}")
        self.findings += shown
