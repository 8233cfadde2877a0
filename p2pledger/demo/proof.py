"""Demo steps 11, 13 and 14: read the access log, verify it offline, and compare the stopped nodes' stores."""

import subprocess
import sys
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import AsyncExitStack, closing
from pathlib import Path

import trio

from p2pledger.client.export import code_name
from p2pledger.client.ledger import Receipt
from p2pledger.client.plurals import counted
from p2pledger.client.threshold_keys import AuditedRelease, audit_releases
from p2pledger.demo.cluster import Cluster
from p2pledger.demo.forgery import forgeries
from p2pledger.demo.load import quantile_ms
from p2pledger.demo.participants import MEMBERS, A, DemoStage, client_of
from p2pledger.demo.store_inspection import StoppedNodeStores, open_stopped_node
from p2pledger.home.home import Home, load_seed
from p2pledger.home.layout import Layout
from p2pledger.moved import names_of
from p2pledger.node.storage.release_entries import ReleaseLog
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code

UNPROVEN = 5
"""The exit status for a proof that does not verify."""
EXPECTED = (Code.OK, Code.E_SCOPE, Code.E_NO_CONSENT, Code.E_REVOKED, Code.OK, Code.E_EXPIRED)
"""The decisions that the patient's access log must show for the demo's earlier access requests, in order."""


async def read_log(stage: DemoStage) -> bytes:
    """Show the patient's verified access log, and return it as an export."""
    narrator = stage.narrator
    narrator.step(11, "The patient sees who asked, when and why, and can prove it to anybody")
    patient = stage.patient[A]
    names = {card.organisation: card.name for card in stage.cluster.founding.genesis.cards}
    async with AsyncExitStack() as stack:
        wallet = await client_of(stack, stage, patient.signing, A)
        with trio.fail_after(30):
            log = await wallet.log(patient.did)
            while log.newer or len(log.lines) < len(EXPECTED):
                await trio.sleep(0.2)
                log = await wallet.log(patient.did)
        export = await wallet.export_log(patient.did)
    rows = [
        (
            line.sequence,
            time.strftime("%H:%M:%S", time.gmtime(line.time_ms / 1000)),
            "-" if line.actor is None else line.actor.hex()[:8],
            names.get(line.organisation, "?"),
            line.purpose,
            "ALLOWED" if line.decision == Code.OK else f"DENIED({code_name(line.decision)})",
            line.basis if line.consent_id is None else f"{line.basis} {line.consent_id.hex()[:8]}",
        )
        for line in log.lines
    ]
    narrator.table("Access log", ("#", "UTC", "who", "organisation", "purpose", "decision", "basis"), rows)
    decisions = [line.decision for line in log.lines]
    narrator.check(
        f"the patient's own client verified that the log is complete up to block {log.height}",
        decisions == [int(code) for code in EXPECTED],
        f"{len(log.lines)} entries",
    )
    await _audit_shares(stage)
    return export


async def _audit_shares(stage: DemoStage) -> None:
    """Compare each validator's own log of released shares with what it reported on the chain (invariant I-9)."""
    audited: list[AuditedRelease] = []
    for name, folder in stage.cluster.homes.items():
        home = Home.load(folder, {})
        with closing(ReleaseLog(home.releases, home.founding.chain, home.node)) as entries:
            counts = Counter(entry.access.access_id for entry in entries)
        audited += await audit_releases(stage.clients[name], counts, home.validator)
    stage.narrator.check(
        "every key share that a node released is reported on the ledger, for an allowed access or recovery",
        bool(audited) and all(one.verdict == "reported" for one in audited),
        f"{sum(one.reported for one in audited)} shares for "
        f"{counted(len({one.access_id for one in audited}), 'request')}",
    )


async def verify_offline(stage: DemoStage, export: bytes) -> None:
    """Stop all nodes, then check that the exported log verifies and that no forgery does."""
    narrator, cluster = stage.narrator, stage.cluster
    narrator.step(13, "The exported access log is verified offline, and forged logs are rejected")
    await cluster.stop()
    narrator.say("  All nodes are now stopped.")
    chain = cluster.founding.chain.hex()
    path = stage.folder / "access-log.json"
    path.write_bytes(export)
    lookalike = Cluster.create(stage.folder / "lookalike", MEMBERS)
    keys = [_consensus_key(home) for home in lookalike.homes.values()]
    forged = forgeries(export, lookalike.founding, keys)
    statuses: dict[str, int] = {}

    async def verify(name: str, path: Path) -> None:
        statuses[name] = await _verify(path, chain)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(verify, "", path)
        for number, (forgery, data) in enumerate(forged.items()):
            one = stage.folder / f"forged-{number}.json"
            one.write_bytes(data)
            nursery.start_soon(verify, forgery, one)
    narrator.check(f"`p2pledger verify {path.name} --genesis {chain[:8]}…` accepts the real log", not statuses[""])
    for forgery in forged:
        status = statuses[forgery]
        narrator.check(f"forgery rejected: {forgery}", status == UNPROVEN, f"exit status {status}")


def _consensus_key(home: Path) -> SigningKey:
    return SigningKey(load_seed(Layout(home).key("consensus")))


async def _verify(path: Path, chain: str) -> int:
    command = [sys.executable, "-m", "p2pledger", "verify", str(path), "--genesis", chain]
    done = await trio.run_process(command, check=False, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    return done.returncode


# 14. The stores


async def compare_stores(stage: DemoStage, view_changes: int) -> None:
    """Check that the four stopped nodes stored the same chain and state, and print the run's figures."""
    narrator, cluster = stage.narrator, stage.cluster
    narrator.step(14, "The four stopped nodes have stored the same ledger")
    tips: dict[str, int] = {}
    rows: list[Sequence[object]] = []
    digests: dict[str, tuple[object, ...]] = {}
    for name, home in cluster.homes.items():
        with open_stopped_node(home) as remains:
            tips[name] = int(remains.tip)
    common = min(tips.values())
    for name, home in cluster.homes.items():
        with open_stopped_node(home) as remains:
            checkpoint = remains.last_checkpoint(common)
            roots = tuple(remains.effects_root(height) for height in range(1, common + 1))
            block, state = remains.block_hash(common), remains.state_root(checkpoint)
            digest = remains.state_digest() if len(set(tips.values())) == 1 else b""
            digests[name] = (block, state, roots, digest)
            lost = _lost(stage.receipts, remains)
        disk = sum(path.stat().st_blocks * 512 for path in (home / "data").rglob("*") if path.is_file())
        shown = "-" if state is None else state.hex()[:16]
        rows.append((name, tips[name], block.hex()[:16], shown, f"{disk / 2**20:.1f} MiB"))
        narrator.check(f"{name} has every receipt from step 10", lost == 0, f"{len(stage.receipts)} looked up")
    narrator.table("Stores", ("node", "height", f"block {common}", f"state root {checkpoint}", "on disk"), rows)
    narrator.check(
        f"all four, including the killed node, have the same blocks, results and state up to block {common}",
        len(set(digests.values())) == 1,
    )
    quiet, loaded = stage.latencies_s, stage.load_latencies_s
    narrator.table(
        "Run",
        ("blocks", "transactions", "latency p50 / p99", "latency in step 10", "primary changes"),
        [(common, stage.transactions, _quantiles(quiet), _quantiles(loaded), view_changes)],
    )
    narrator.say("  Latency is the time from submitting a transaction to holding its verified receipt.")


def _quantiles(latencies_s: Sequence[float]) -> str:
    return f"{quantile_ms(latencies_s, 0.5):.0f} / {quantile_ms(latencies_s, 0.99):.0f} ms"


def _lost(receipts: Sequence[Receipt], remains: StoppedNodeStores) -> int:
    """Count the acknowledged receipts that a stopped node's store lacks or holds with other content."""
    held = {
        executed
        for height in {receipt.executed.receipt.height for receipt in receipts}
        for executed in remains.receipts(height)
    }
    return sum(1 for receipt in receipts if receipt.executed not in held)


__getattr__ = names_of(__name__)
