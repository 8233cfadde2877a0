"""Send one caller's requests to our gateway, directly, in a Bundle or through the portal, and note the responses."""

import base64
import json
import re
from collections.abc import Mapping

import trio

from tests.privacy.harness import addresses, gateway, web
from tests.privacy.harness.custodian import version_id
from tests.privacy.harness.installation import Installation
from tests.privacy.harness.machine import START_S, now_s
from tests.privacy.oracle.consents import EXPIRY_S
from tests.privacy.oracle.readers import Caller
from tests.privacy.oracle.records import OURS, THEIRS, TODAY
from tests.privacy.oracle.steps import Ask
from tests.privacy.oracle.transcript import Reply

_MASKS = {
    rf"{TODAY}T[\d:.]+(Z|\+00:00)": "NOW",
    r"(?<=_page=)[\w%=-]+": "CURSOR",
    r"(?<=\$export/)[\w-]+": "JOB",
    r'(?<="CapabilityStatement", "status": "active", "date": ")[^"]+': "START",
    r'(?<="salt": ")[0-9a-f]{64}': "SALT",
    r'(?<="proof": ")[0-9a-f]+': "PROOF",  # Its length tells the place in the batch, as the manual admits.
    r'(?<="urn:p2pledger:document", "value": ")[0-9a-f-]+': "DOCUMENT",
    r"(?<=Subscription/)[0-9a-f]{32}": "SUBSCRIPTION",
}
"""What differs by chance between two answers that say the same. Each pattern could hide a leak, so keep them narrow."""
_TIMES = ("date", "expires", "content-length")
"""Headers that are not compared. The length follows from the body, before it is masked."""
CONDITIONS = {"if-match": "ifMatch", "if-none-match": "ifNoneMatch", "if-none-exist": "ifNoneExist"}


class Client:
    """The client of one query."""

    def __init__(self, installation: Installation, ask: Ask, tokens: dict[object, str]) -> None:
        """`tokens` are shared between clients, so that the gateway sees each token several times."""
        self._installation, self._ask, self._tokens = installation, ask, tokens
        prefixes = {"at": f"{addresses.PATH}/at/{THEIRS}", "wallet": f"/at/{OURS}"}
        self.path = prefixes.get(installation.settings.mode, addresses.PATH)
        self._sent: list[tuple[web.Request, web.Response]] = []

    async def send(
        self, method: str, target: str, body: object = None, headers: Mapping[str, str] | None = None
    ) -> web.Response:
        """Send a request for a path below the gateway's base URL, or for a URL that the gateway has returned."""
        data = b"" if body is None else body if isinstance(body, bytes) else json.dumps(body).encode()
        request = web.Request(method, target.partition(f"{self.path}/")[2] or target, data, headers or {})
        response = await {"http": self._directly, "portal": self._by_portal}.get(self._ask.via, self._in_bundle)(
            request
        )
        self._sent.append((request, response))
        return response

    def note(self, request: web.Request, response: web.Response) -> None:
        """Add an answer that did not come from the gateway."""
        self._sent.append((request, response))

    def forget_last(self) -> None:
        """Leave the last response out of the transcript."""
        self._sent.pop()

    def replies(self) -> tuple[Reply, ...]:
        """Return the responses so far, with the oracle's names in place of random ones."""
        names = self._random_names()

        def masked(text: str) -> str:
            text = re.sub(r"[0-9a-f]{8}-[0-9a-f-]{27}|[0-9a-f]{32}", lambda found: names.get(found[0], found[0]), text)
            for pattern, word in _MASKS.items():
                text = re.sub(pattern, word, text)
            return text

        return tuple(
            Reply(
                masked(
                    f"{request.method} {request.target} {request.body.decode()} {dict(request.headers) or ''}".strip()
                ),
                response.status,
                tuple((name, masked(value)) for name, value in response.headers.items() if name not in _TIMES),
                masked(response.body.decode(errors="replace")),
            )
            for request, response in self._sent
        )

    def _random_names(self) -> dict[str, str]:
        installation = self._installation
        names = {made: name for name, made in installation.vault_ids.items()}
        for (name, version), place in installation.places.items():
            names[installation.version_id(name, version, "")] = f"{name}-v{version}"
            names[place.batch_id.hex()] = "BATCH"
        for custodian in installation.custodians.values() if installation.settings.is_narrow else ():
            for made in (origins := custodian.visit_origins()):  # Without its narrative, a stay has no marker.
                sent = made
                while version_id(sent) not in names:
                    sent = origins[sent]
                names |= {version_id(made): names[version_id(sent)], made.batch_id.hex(): "BATCH"}
        for _, response in self._sent:  # A summary is a new document each time.
            names |= dict.fromkeys(
                re.findall(r'urn:p2pledger:summary", ?"value": ?"([\w-]+)', str(response.body)), "SUMMARY"
            )
        return names

    async def _directly(self, request: web.Request) -> web.Response:
        target = self.path + (request.target if request.target in ("", "/") else f"/{request.target}")
        sent = web.Request(
            request.method, target.replace("|", "%7C"), request.body, {**self._headers(), **request.headers}
        )
        return await web.send(addresses.OUR_GATEWAY_PORTS[self._ask.gateway], sent)

    async def _in_bundle(self, request: web.Request) -> web.Response:
        conditions = {CONDITIONS[name]: value for name, value in request.headers.items() if name in CONDITIONS}
        entry = {"request": {"method": request.method, "url": request.target, **conditions}}
        entry |= {"resource": json.loads(request.body)} if request.body else {}
        bundle = {"resourceType": "Bundle", "type": self._ask.via, "entry": [entry]}
        base = "/" if self._installation.settings.mode == "wallet" else ""
        others = {name: value for name, value in request.headers.items() if name not in CONDITIONS}
        response = await self._directly(web.Request("POST", base, json.dumps(bundle).encode(), others))
        if response.status != 200:
            return response
        (answer,) = json.loads(response.body)["entry"]
        told = answer["response"]
        outcome, status = told.pop("outcome", None), int(told.pop("status")[:3])
        content = answer.get("resource") or (outcome if status >= 400 else None)
        told |= {"outcome": json.dumps(outcome)} if outcome and status < 400 else {}
        if (
            content and content["resourceType"] == "Binary" and "id" not in content
        ):  # It wraps text or an export's file.
            return web.Response(status, base64.b64decode(content["data"]), told)
        return web.Response(status, json.dumps(content).encode() if content else b"", told)

    async def _by_portal(self, request: web.Request) -> web.Response:
        caller, custodian = self._ask.caller, self._installation.custodians[OURS]
        patient = self._installation.patients[OURS].keys.get(caller.patient)
        if caller.is_patient and patient is None:
            return await self._directly(request)
        signer, purpose = patient.signing if patient else custodian.wallet.account, caller.purpose or "TREAT"
        body = gateway.portal_request(custodian, signer, caller, purpose, request.target)
        response = await web.send(
            addresses.OUR_GATEWAY_PORTS[self._ask.gateway], web.Request("POST", f"{self.path}/$portal", body)
        )
        if response.status != 200:
            return response
        return web.Response(*gateway.portal_answer(patient.box.open(response.body) if patient else response.body))

    def _headers(self) -> dict[str, str]:
        caller = self._ask.caller
        headers = {"authorization": f"Bearer {self._token(caller)}", "content-type": "application/fhir+json"}
        if caller.colleague:
            headers["cosigner-authorization"] = f"Bearer {self._token(Caller(caller.colleague))}"
        headers |= {"purpose-of-use": caller.purpose} if caller.purpose else {}
        return headers | (
            {"break-glass-reason": "unconscious"} if caller.purpose == "BTG" and caller.gives_reason else {}
        )

    def _token(self, caller: Caller) -> str:
        now = int(now_s())
        if self._installation.settings.mode == "wallet":
            return gateway.WALLET_TOKEN if caller.token == "valid" else "another token"
        key = caller, trio.current_time() // 120 * (caller.token == "valid")
        if key not in self._tokens:
            claims: dict[str, object] = {"amr": ["pwd", "otp"], "auth_time": now} if caller.has_second_factor else {}
            claims |= {"amr": ["pwd", "otp"], "auth_time": now - 3600} if caller.had_second_factor else {}
            if caller.patient:
                claims |= (
                    {"fhirUser": f"Patient/{caller.patient}"} if caller.is_patient else {"patient": caller.patient}
                )
            scope = " ".join(map(str, caller.scopes))
            for_s = {"valid": 3600, "expired": -3600, "expiring": int(START_S + EXPIRY_S) - now}[caller.token]
            self._tokens[key] = self._installation.issuer.token(caller.subject, scope, for_s=for_s, **claims)
        return self._tokens[key]
