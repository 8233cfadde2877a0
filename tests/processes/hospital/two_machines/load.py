"""Doctors who read and write, and an interface engine that admits patients. Each is a process that notes its attempts.

Every attempt has a tag of its own. A request sends it as its User-Agent, by which the patient's access details name it.
"""

import json
import signal
import socket
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from itertools import count
from urllib.parse import urlsplit

from tests.generated.maintenance.processes import Daemon
from tests.processes.hospital.two_machines.patients import first_records, observation
from tests.support.custodian.adt_feed import message, pid

DOCTORS = ("dr-1", "dr-2", "dr-3", "dr-4")
BALANCED = "fhir.city.example:443"
OK, SILENCE = "ok", "no answer"
TIMEOUT_S = 15
"""Longer than reads may fail, so that a request which hangs is not hidden by the client's retry."""


class Doctor:
    """Somebody who is signed in, with one connection to a gateway or to the balancer."""

    def __init__(self, token, address=BALANCED):
        self._token, self._connection = token, HTTPSConnection(address, timeout=TIMEOUT_S)

    def ask(self, target, tag, resource=None, emergency=""):
        """Return the status, headers and body. Raise OSError or HTTPException without a whole response."""
        headers = {"Authorization": f"Bearer {self._token}", "User-Agent": tag, "Content-Type": "application/fhir+json"}
        headers |= {"Purpose-Of-Use": "BTG", "Break-Glass-Reason": emergency} if emergency else {}
        method, body = ("GET", None) if resource is None else ("POST", json.dumps(resource))
        try:
            self._connection.request(method, f"/r4/{target.rpartition('/r4/')[2]}", body, headers)
            response = self._connection.getresponse()
            return response.status, response.headers, response.read().decode()
        except OSError, HTTPException:
            self._connection.close()
            raise

    def read(self, patient, tag):
        status, _, body = self.ask(f"Observation?patient={patient}", tag)
        if status != 200:
            return f"{status} {body}"
        return OK if sorted(values_in(body)) == first_records(patient) else f"incomplete: {body}"

    def write(self, patient, tag):
        status, _, body = self.ask("Observation", tag, observation(patient, tag))
        return OK if status == 201 else f"{status} {body}"


def values_in(bundle):
    return [entry["resource"].get("valueString", "") for entry in json.loads(bundle).get("entry", ())]


def admit(tag):
    """Send an A01 for a new patient, whose record number and name are the tag."""
    with socket.create_connection(("adt.city.example", 2575), TIMEOUT_S) as connection:
        connection.sendall(b"\x0b%s\x1c\r" % message("A01", pid(tag, name=f"{tag}^Pat"), msh10=tag).encode())
        reply = b""
        while not reply.endswith(b"\x1c\r"):
            if not (more := connection.recv(4096)):
                return SILENCE
            reply += more
    code = reply.partition(b"\rMSA|")[2].decode()
    return OK if code.startswith("AA") else code.replace("\r", " ")


@dataclass(frozen=True)
class Attempt:
    tag: str
    began_s: float
    ended_s: float
    result: str

    @property
    def is_temporary_failure(self):
        return self.result.startswith((SILENCE, "502", "503", "504", "AR"))


class Load:
    """A process that repeats one kind of attempt until it is stopped."""

    def __init__(self, name, attempt: Callable[[str], str], pause_s, folder):
        self.name, self._file = name, folder / f"load.{name}.jsonl"
        self._process = Daemon(lambda: _repeat(name, attempt, pause_s), self._file)

    def attempts(self, since_s=0.0):
        """Return those that began after a time on the monotonic clock, which all the machines share."""
        self._process.require_running()
        found = (Attempt(**json.loads(line)) for line in self._file.read_text().split("\n")[:-1])
        return [one for one in found if one.began_s >= since_s]

    def acknowledged(self, since_s=0.0):
        return [one for one in self.attempts(since_s) if one.result == OK]

    def stop(self):
        self._process.stop()


def _repeat(name, attempt, pause_s):
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])  # An attempt that has begun is also noted.
    for number in count():
        tag, began_s = f"{name}-{number}", time.monotonic()
        try:
            result = attempt(tag)
        except OSError, HTTPException:
            result = SILENCE
        print(json.dumps(asdict(Attempt(tag, began_s, time.monotonic(), result))), flush=True)
        if signal.sigtimedwait([signal.SIGTERM], pause_s):
            return


def get(url):
    """Return the status of a plain HTTP request, or 0 without an answer."""
    connection = HTTPConnection(urlsplit(url).netloc, timeout=TIMEOUT_S)
    try:
        connection.request("GET", urlsplit(url).path)
        return connection.getresponse().status
    except OSError, HTTPException:
        return 0
    finally:
        connection.close()


def accepts(host, *ports):
    try:
        for port in ports:
            socket.create_connection((host, port), TIMEOUT_S).close()
    except OSError:
        return False
    return True
