"""Write the journal's proof of a fork to a file that the operator can give to the other members and to auditors."""

import json
from typing import Any

import structlog

from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.consensus.journal import ForkRecord
from p2pledger.consensus.messages import Certificate
from p2pledger.engine.catchup import passages
from p2pledger.engine.epochs import load_epoch_configs
from p2pledger.engine.ports import LedgerStore
from p2pledger.home.files import replace_file
from p2pledger.home.home import Home
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import ConfigError, StoreError
from p2pledger.primitives.ids import Height

FORMAT = "p2pledger fork evidence 1"

log = structlog.get_logger()


class HaltedOnFork(ConfigError):
    """The node cannot start because it has found a fork. No repair on this machine can change that."""

    def __init__(self, home: Home, reason: str) -> None:
        self.problem = (
            f"the chain has forked ({reason}), which means that more than f validators have misbehaved or were "
            "restored from old copies"
        )
        self.remedy = (
            f"keep this home as it is, and send {home.layout.fork_evidence} to all members: the members must decide "
            "which history is valid"
        )
        super().__init__(f"this node halted itself and stays halted: {self.problem}; {self.remedy}")


def export_fork_evidence(home: Home, ledger: LedgerStore) -> None:
    """Write the home's fork-evidence.json if the journal proves a fork. If that fails, the next start tries again."""
    proof = next((record for record in ledger.journal() if isinstance(record, ForkRecord)), None)
    if proof is None:
        return
    path = home.layout.fork_evidence
    try:
        replace_file(path, json.dumps(_evidence(home, ledger, proof), indent=2).encode() + b"\n")
    except StoreError as error:
        log.critical("fork_evidence_not_written", reason=str(error))
        return
    log.critical("fork_evidence_written", file=str(path))


def _evidence(home: Home, ledger: LedgerStore, proof: ForkRecord) -> dict[str, Any]:
    """Describe both certificates for people, and add everything that a program needs to verify them."""
    charters = load_epoch_configs(home.founding, ledger)
    certificates = [_described(one, charters) for one in (proof.first, proof.second) if one is not None]
    own_blocks = range(proof.second.height, proof.first.height + 1) if proof.first and not proof.headers else ()
    return {
        "format": FORMAT,
        "chain": home.founding.chain.hex(),
        "found_by": home.card.name,
        "certificates": certificates,
        "proof": encode(proof).hex(),
        "own_headers": [encode(one.header).hex() for height in own_blocks if (one := ledger.block(Height(height)))],
        "epoch_changes": [encode(one).hex() for one in passages(ledger)],
    }


def _described(certificate: Certificate, charters: EpochConfigs) -> dict[str, Any]:
    validators = charters.of(certificate.epoch).validators.members
    return {
        "kind": certificate.kind,
        "epoch": certificate.epoch,
        "view": certificate.view,
        "height": certificate.height,
        "block": certificate.block_hash.hex(),
        "signed_by": [charters.name_of(validators[vote.seat].id) for vote in certificate.votes],
    }
