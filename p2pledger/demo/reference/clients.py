"""What a hospital's other programs send: the calls of a staff console's page, and the interface engine's admissions."""

import json
import secrets
import socket
import ssl
import time
from collections.abc import Mapping
from typing import Any

import httpx2

from p2pledger.custodian.adt.mllp import framed
from p2pledger.demo.cluster import ProcessFailed
from p2pledger.demo.reference.launcher import WAIT_S_MAX
from p2pledger.portal.registration_requests import BrowserTransaction
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.ids import Signature


class Console:
    """Somebody who is signed in at a staff server, without a browser."""

    def __init__(self, base: str, subject: str) -> None:
        self.http = httpx2.Client(
            base_url=base,
            headers={"origin": base},
            trust_env=False,
            timeout=WAIT_S_MAX,
            verify=ssl.create_default_context(),
        )
        self.subject = subject
        self.key: SigningKey | None = None
        self.sign_in()

    def sign_in(self) -> None:
        """Go through the identity provider, as after the end of a session."""
        self.http.get("/staff/sign-in", params={"as": self.subject}, follow_redirects=True).raise_for_status()

    def post(self, call: str, **body: object) -> httpx2.Response:
        """Make one of the page's calls, from this person's device if there is one."""
        device = {} if self.key is None else {"account": self.key.public.hex()}
        return self.http.post(f"/staff/{call}", json=device | body)

    def __call__(self, call: str, **body: object) -> Any:
        """Make a call that must succeed, and return its answer. Raises ProcessFailed."""
        answer = self.post(call, **body)
        if answer.status_code != 200:
            raise ProcessFailed(f"the console's call {call} got status {answer.status_code}: {answer.text}")
        return answer.json()

    def add_device(self, key: SigningKey, registration: str, operator: "Console") -> None:
        """Ask for a device with the draft from `identity register`, and have an operator approve it."""
        draft = json.loads(registration)
        signature, body, operations = map(
            bytes.fromhex, (*draft["signatures"].values(), draft["body"], draft["operations"])
        )
        self("device", text=encode(BrowserTransaction(Signature(signature), body, operations)).hex())
        for device in operator("devices"):
            if device["account"] == key.public.hex() and device["state"] == "waiting":
                operator("approve", **device)
        self.key = key

    def issue_claim_code(self, number: str) -> str:
        """As a clerk, issue the code with which the patient with this number claims her record."""
        assert self.key is not None, "a clerk signs with a device"
        drafted = self("desk/draft", patient=number, kind="claim")
        signature = self.key.sign(bytes.fromhex(json.loads(drafted["draft"])["body"]))
        self("desk/issue", draft=drafted["draft"], signature=signature.hex())
        return str(drafted["codes"][0])


def admission(patient: Mapping[str, Any], authority: str) -> str:
    """Return the ADT^A01 for a Patient resource, whose first identifier is the record number."""
    number, name, born = patient["identifier"][0]["value"], patient["name"][0], patient["birthDate"].replace("-", "")
    now = time.strftime("%Y%m%d%H%M%S")
    return (
        f"MSH|^~\\&|HIS|{authority}|LEDGER|{authority}|{now}||ADT^A01|{secrets.token_hex(8)}|P|2.5.1\rEVN|A01|{now}\r"
        f"PID|1||{number}^^^{authority}^MR||{name['family']}^{name['given'][0]}||{born}|{patient['gender'][0].upper()}\r"
    )


def send_adt(address: tuple[str, int], message: str) -> str:
    """Send a message over MLLP, and return the code of its acknowledgement, such as AA."""
    with socket.create_connection(address, WAIT_S_MAX) as connection:
        connection.sendall(framed(message.encode()))
        reply = b""
        while not reply.endswith(b"\x1c\r") and (data := connection.recv(65_536)):
            reply += data
    return reply.decode().partition("MSA|")[2][:2]
