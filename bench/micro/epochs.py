"""Measure a client's cost of following 100 complete changes of the validator set: `python -m bench.micro epochs`."""

import time
from collections.abc import Sequence

from msgspec.structs import replace

from p2pledger.chain.epoch_config import EpochConfig, EpochConfigs, NextEpochConfig, first_epoch_config
from p2pledger.chain.genesis import Parameters
from p2pledger.chain.validators import Validator
from p2pledger.consensus.certificates import build_certificate
from p2pledger.consensus.epoch_change import EpochChangeProof, follow
from p2pledger.consensus.messages import Certificate, ballot_statement
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import SigningKey, sha256
from p2pledger.primitives.ids import Epoch, Height, ValidatorId, View
from p2pledger.sim.consortium import found

EPOCHS = 100
ROUNDS = 5
_BYTES_MAX = 64 * 1024 * 1024


def _passage(charter: EpochConfig, keys: Sequence[SigningKey], heirs: Sequence[SigningKey]) -> EpochChangeProof:
    seats = zip(charter.validators.members, heirs, strict=True)
    members = tuple(Validator(ValidatorId(heir.public), seat.node, seat.organisation) for seat, heir in seats)
    before = charter.boundary
    height, epoch = Height(before.height + 1), charter.epoch
    following = NextEpochConfig(1, Epoch(epoch + 1), Height(height + 1), members, charter.parameters)
    last = replace(
        before,
        epoch=epoch,
        height=height,
        parent=before.hash,
        validators_hash=charter.validators.hash,
        next_validators_hash=following.hash,
    )
    bare = Certificate("commit", epoch, View(0), height, last.hash, ())
    voters = {ValidatorId(key.public): key for key in keys}
    votes = {voter: key.sign(ballot_statement(last.chain, bare, voter)) for voter, key in voters.items()}
    certificate = build_certificate("commit", (epoch, View(0), height), last.hash, votes, charter.validators)
    return EpochChangeProof(last, certificate, following)


def main(_given: Sequence[str] | None = None) -> None:
    """Print the proofs' size and the best CPU time of several rounds, for each number of validators."""
    for n in (4, 7):
        consortium = found(n, Parameters())
        charter, keys = first_epoch_config(consortium.founding), consortium.consensus
        passages: list[EpochChangeProof] = []
        for epoch in range(EPOCHS):
            heirs = [SigningKey(sha256(b"%d of %d" % (seat, epoch))) for seat in range(n)]
            passages.append(_passage(charter, keys, heirs))
            charter, keys = passages[-1].charter.after(passages[-1].last), heirs
        data, spent = encode(tuple(passages)), []
        for _round in range(ROUNDS):
            start, charters = time.process_time(), EpochConfigs(consortium.founding)
            follow(decode(tuple[EpochChangeProof, ...], data, _BYTES_MAX), charters)
            spent.append(time.process_time() - start)
            assert charters.newest.epoch == EPOCHS
        print(f"{n} members, {EPOCHS} epochs: {len(data):,} bytes, {min(spent) * 1000:.0f} ms")
