"""I-9 when accesses expire: a reused id hides no release, lost reports are named, and the audit still confirms."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
import trio
from structlog.testing import capture_logs

from p2pledger.chain.transaction import parse, sign
from p2pledger.client import threshold_keys
from p2pledger.client.threshold_keys import audit_releases
from p2pledger.client.verify import VerifiedLog, check_log_reply
from p2pledger.health.key_release.release_receipts import Released, ReleaseReceipt
from p2pledger.node.environment import NodeEnvironment
from p2pledger.node.keys.threshold_key import ThresholdKeyTask
from p2pledger.node.monitoring.metrics import make_metrics
from p2pledger.node.storage.share_files import ShareFiles
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.wallet.consents import request_access
from tests.support.client.chain import Chain
from tests.support.health.world import DAY_MS, PID
from tests.support.ledger.ledger import id16, key
from tests.support.node.lone import Lone, home_of_one, lone_node
from tests.unit.client.test_threshold_keys import Proven
from tests.unit.health.access.test_expiry import NODE, rows, wait
from tests.unit.node.client_port.test_server import patient_of, registration
from tests.unit.node.storage.test_release_entries import entry, opened


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Lone]:
    with lone_node(home_of_one(tmp_path / "consortium")) as node:
        node.perform(node.engine.start())
        node.submit(registration(node))
        yield node


@pytest.fixture
def task(node: Lone, tmp_path: Path) -> Iterator[ThresholdKeyTask]:
    with closing(opened(tmp_path / "releases")) as releases:
        shares = ShareFiles(tmp_path / "shares", node.engine.chain, node.engine.me)
        parts = node.engine, shares, releases, NodeEnvironment(), make_metrics()
        yield ThresholdKeyTask(*parts, lambda _: None, trio.sleep_forever, False, lambda _: frozenset())


async def test_a_validator_gives_up_an_expired_report_and_refuses_its_id(node: Lone, task: ThresholdKeyTask) -> None:
    patient, chain = patient_of(node.home), node.engine.chain
    request = request_access(patient, chain, pid=patient.did, compartments=[PID], purpose="PATRQT", not_after_ms=0)
    assert task.keeper is not None

    async def ask_and_release(nonce: int) -> None:
        node.submit(parse(sign(chain, patient.signing, nonce, node.now.wall_ms + 60_000, [request])))
        for index in range(2):
            await task.write_down([entry(request.access_id, index)])

    await ask_and_release(2)
    await task._abandon_expired(task.keeper)
    assert task.releases.unreported() == {request.access_id: 2}
    node.wait_ms(8 * DAY_MS)
    node.register(5)
    with capture_logs() as logged:
        await task._abandon_expired(task.keeper)
    assert [one["event"] for one in logged] == ["release_report_expired"]
    assert not task.releases.unreported() and not task.keeper.unreported
    with pytest.raises(Rejected, match=r"E_DUP.*an earlier access"):
        await ask_and_release(3)


async def test_the_audit_finds_expired_accesses_in_the_patients_log(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(threshold_keys, "fresh_checkpoint", lambda _: trio.sleep(0))  # `Proven` is always fresh.

    class WithLogs(Proven):
        async def log(self, pid: bytes) -> VerifiedLog:
            return check_log_reply(chain.log_reply(pid), chain.founding, pid)

    chain = Chain(rules=3)
    assert chain.grant() == chain.ask("reported") == chain.ask("not reported") == Code.OK
    assert chain.ask("never allowed", purpose="HRESCH") == Code.E_PURPOSE
    assert chain.submit(NODE, ReleaseReceipt((Released(id16("reported"), 2),))) == Code.OK
    wait(chain, 40 * DAY_MS)
    chain.tick()
    verdicts = {id16(name): name for name in ("reported", "not reported", "never allowed")}
    validator = key("validator of Berg").public
    audited = await audit_releases(WithLogs(chain), dict.fromkeys(verdicts, 2), validator, dict.fromkeys(verdicts, PID))
    assert rows(chain) == [] and {one.access_id: one.verdict for one in audited} == verdicts
