"""One objector cannot use up a reader's quota of refusals at the console."""

from pathlib import Path
from typing import Any

import pytest

from p2pledger.client.drafts import Draft
from p2pledger.portal.registration_requests import BrowserTransaction
from p2pledger.portal.staff.browser_signing import BrowserSigner
from p2pledger.primitives.limits import NONCE_WINDOW
from p2pledger.records.audit.disclosures import AccessStatement
from p2pledger.wallet.consents import ConsentCard, request_access
from p2pledger.wallet.keyring import PersonKeys
from tests.unit.portal.test_staff_server import Consoles, consoles_in

pytestmark = pytest.mark.slow


class SigningBrowser:
    def __init__(self, consoles: Consoles, device: PersonKeys) -> None:
        self.requests, self.chain, self.device = consoles.routes.requests, consoles.place.chain, device
        self.nonce, self.last = 1, dict[str, Any]()

    async def send(self, kind: str, *fields: object) -> None:
        self.last[kind] = fields

    async def receive(self, kind: object) -> Any:
        self.nonce += 1
        account, until_ms = self.device.account, self.chain.now_ms + 600_000
        draft = Draft.new(self.chain.chain, account, self.nonce, until_ms, self.last["sign"][:1], [])
        draft = draft.signed(self.device.signing)
        return BrowserTransaction(draft.signatures[account], draft.body_bytes, draft.operations_bytes)

    async def opens(self, pid: bytes, card: ConsentCard | None = None) -> str:
        requests, device, until_ms = self.requests, self.device, self.chain.now_ms + 60_000
        request = request_access(
            device, self.chain.chain, pid=pid, compartments=[pid], purpose="TREAT", not_after_ms=until_ms, card=card
        )
        signer = BrowserSigner(requests.employer, requests.confirmations, self, device.account, None, requests.refusals)
        await signer.request_access(request, AccessStatement(request.access_id, bytes(32), (), None), pid)
        return str(self.last.pop("decided")[2])


async def test_equal_refusals_are_logged_once_and_hide_no_new_consent(tmp_path: Path) -> None:
    async with consoles_in(tmp_path) as consoles:
        place, browser = consoles.place, SigningBrowser(consoles, (await consoles.approved("dr-weber"))[1])
        ann, ben = (place.patient(name).did for name in ("ann", "ben"))
        assert [await browser.opens(one) for one in (ann, ann, ben, ann)] == ["E_NO_CONSENT"] * 4
        assert [len(place.log(name)) for name in ("ann", "ben")] == [1, 1]
        browser.nonce += NONCE_WINDOW // 2
        assert (await browser.opens(ann), len(place.log("ann"))) == ("E_NO_CONSENT", 2)
        card = place.consent("ann")
        assert ([await browser.opens(ann, card) for _ in range(2)], len(place.log("ann"))) == (["OK"] * 2, 4)
