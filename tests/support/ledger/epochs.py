"""Epochs of one chain, each one block long, with the keys of everybody who ever votes in them."""

from msgspec.structs import replace

from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import EpochConfig, NextEpochConfig, first_epoch_config
from p2pledger.chain.genesis import Parameters
from p2pledger.chain.validators import ValidatorSet
from p2pledger.consensus.certificates import build_certificate
from p2pledger.consensus.epoch_change import EpochChangeProof
from p2pledger.consensus.messages import Certificate, Kind, ballot_statement
from p2pledger.primitives.ids import Epoch, Height, Millis, View
from p2pledger.sim.consortium import found

_EVERYBODY = found(8, Parameters())
KEYS = {key.public: key for key in _EVERYBODY.consensus}
FOUNDING = found(4, Parameters()).founding
FOUNDERS = FOUNDING.validators
FIRST = first_epoch_config(FOUNDING)
NEWCOMERS = ValidatorSet.of([one for one in _EVERYBODY.founding.validators.members if one not in FOUNDERS.members])
MIXED = ValidatorSet.of([*FOUNDERS.members[:2], *NEWCOMERS.members[:2]])


def next_charter(charter: EpochConfig, validators: ValidatorSet) -> NextEpochConfig:
    """That of the epoch after an epoch of one block: other members, all else as before."""
    first = Height(charter.boundary.height + 2)
    return NextEpochConfig(charter.rules, Epoch(charter.epoch + 1), first, validators.members, charter.parameters)


def last_block(charter: EpochConfig, following: NextEpochConfig | None) -> Header:
    """The only block of an epoch, which names the charter after it."""
    below = charter.boundary
    return replace(
        below,
        epoch=charter.epoch,
        height=Height(below.height + 1),
        parent=below.hash,
        time_ms=Millis(below.time_ms + 1),
        validators_hash=charter.validators.hash,
        next_validators_hash=None if following is None else following.hash,
    )


def certificate(header: Header, voters: ValidatorSet, kind: Kind = "commit") -> Certificate:
    """As these voters sign it, by their own seats."""
    bare = Certificate(kind, header.epoch, View(0), header.height, header.hash, ())
    signed = {one.id: KEYS[one.id].sign(ballot_statement(header.chain, bare, one.id)) for one in voters.members}
    return build_certificate(kind, (header.epoch, View(0), header.height), header.hash, signed, voters)


def passage(charter: EpochConfig, validators: ValidatorSet) -> EpochChangeProof:
    """From this epoch to one with these members."""
    following = next_charter(charter, validators)
    last = last_block(charter, following)
    return EpochChangeProof(last, certificate(last, charter.validators), following)
