"""Found a new chain that continues a chain which has lost its quorum.

This follows once the remaining members have stopped voting and signed their closing statements. Each member executes
the old ledger to its end, and signs the new genesis only if the genesis matches the member's own result
(docs/protocol.md, L2 to L4).
"""

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from msgspec.structs import asdict, replace

from p2pledger.chain.continuation import Continuation, NextApplicationGenesis, NextGenesis, SignedNextGenesis, TipProof
from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.chain.genesis import SignedCard, VerifiedGenesis, check_card, sign_card
from p2pledger.chain.member_names import check_names_differ
from p2pledger.client.times import instant
from p2pledger.consensus.certificates import check_certificate
from p2pledger.consensus.chain_recovery import history_of
from p2pledger.consensus.messages import Certificate
from p2pledger.engine.epochs import load_epoch_configs
from p2pledger.engine.executor import StateRows, genesis_flush
from p2pledger.engine.lines.export import VerifiedLines
from p2pledger.execution.contract import Rulebook
from p2pledger.health.chain_recovery import UnreadableRecords, unreadable_after_recovery
from p2pledger.health.protocol_versions import KNOWN
from p2pledger.home.config import load_config
from p2pledger.home.files import sync_folder
from p2pledger.home.home import Home, existing_home, load_founding, load_seed
from p2pledger.home.home_lock import exclusive_lock
from p2pledger.home.layout import Layout
from p2pledger.home.paths import exists
from p2pledger.network.certificates import check_certificate as check_transport
from p2pledger.node.application import load_rules, rules_of
from p2pledger.node.chain_recovery import state_handover
from p2pledger.node.chain_recovery.closing_statement import ClosingStatementFile
from p2pledger.node.chain_recovery.old_chain import Blocks, OldChainResult, execute_old
from p2pledger.node.genesis.ceremony import MemberSignature, install_genesis, parse_parameters, sign_as_member
from p2pledger.node.home.ledger import stopped_ledger
from p2pledger.node.storage.sign_floor import SignFloor
from p2pledger.primitives import limits
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import ConfigError, InvalidInput
from p2pledger.primitives.ids import AccountKey, ChainId, Millis
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import NOTHING

_OLDEST_VERSION = 3


@dataclass(frozen=True, slots=True)
class RecoveryGenesis:
    """A new genesis for all members to sign, together with the final state of the old chain."""

    genesis: NextGenesis
    end: OldChainResult

    def write_inheritance(self, target: Path) -> None:
        """Write the state handover file. Raises InvalidInput if `target` exists or cannot be written."""
        try:
            with target.open("xb") as file:
                state_handover.write(
                    file, self.genesis.continues.chain, self.end.last_blocks, self.end.rows, self.end.lines
                )
        except OSError as error:
            raise InvalidInput(f"{target} cannot be written: {error.strerror}") from error


def prepare(
    home: Home,
    papers: Sequence[ClosingStatementFile],
    cards: Sequence[SignedCard],
    name: str,
    begins_ms: int,
    parameters: Mapping[str, str] | None = None,
    shown: Sequence[Certificate] = (),
) -> RecoveryGenesis:
    """Build the genesis of a recovered chain from the members' closing statements.

    The node in `home` must have the highest block that any statement names. `parameters` override the old chain's
    parameters. `shown` holds certificates of blocks that no closing statement names. Raises InvalidInput, ConfigError
    or UnusableStore.
    """
    foreign = [paper.member for paper in papers if paper.chain != home.founding.chain]
    if foreign or not papers:
        raise InvalidInput(
            f"these members' closing statements are for another chain: {', '.join(foreign)}"
            if foreign
            else "no closing statements were given"
        )
    claims = {f"the closing statement of {paper.member!r}": paper.certificate for paper in papers}
    claims |= {f"proof {number}": certificate for number, certificate in enumerate(shown, start=1)}
    with stopped_ledger(home) as ledger:
        _check_claims(claims, load_epoch_configs(home.founding, ledger))
    highest = max(claims.values(), key=_rank)
    lowest = min(paper.certificate.height for paper in papers)
    end = execute_old(home, highest, first=lowest - limits.WINDOW_MAX)
    _check_claims(claims, end.charters)
    for card in cards:
        check_transport(card.card.certificate, card.card.node)
    check_names_differ([card.card.name for card in cards])
    charter = end.charters.of(highest.epoch)
    continued = Continuation(
        chain=end.charters.chain,
        tip=end.tip,
        proof=_proof(highest),
        voters=charter.validators.members,
        history=history_of(end.history),
        following=end.following,
        members=end.members,
        state_root=end.state_root,
        closings=tuple(sorted((paper.closing for paper in papers), key=lambda closing: closing.validator)),
    )
    sorted_cards = tuple(sorted((check_card(card) for card in cards), key=lambda card: card.organisation))
    present = {key: str(value) for key, value in asdict(charter.parameters).items()}
    settings = parse_parameters({**present, **(parameters or {})})
    rules, application = rules_of(home), home.founding.application
    version = min(max(rules), recovery_version(end.tip.version))
    fields = (version, name, Millis(begins_ms), settings, sorted_cards, continued)
    made = NextApplicationGenesis(*fields, application) if application else NextGenesis(*fields)
    made.check()
    _check_state(made, end.rows, rules)
    return RecoveryGenesis(made, end)


def recovery_version(old: int) -> int:
    """Return the protocol version of a chain that continues one of version `old`.

    Every release must choose alike, so that members on different releases can recover a chain together. Adopting a
    newer version than 3 is therefore left to the members' vote.
    """
    return max(old, _OLDEST_VERSION)


def _check_claims(claims: Mapping[str, Certificate], charters: EpochConfigs) -> None:
    """Verify each certificate whose epoch is known. Raises InvalidInput that names the first invalid one."""
    for whose, certificate in claims.items():
        if certificate.epoch <= charters.newest.epoch:
            try:
                check_certificate(certificate, charters.chain, charters.of(certificate.epoch).validators)
            except InvalidInput as error:
                raise InvalidInput(f"{whose} is invalid: {error}") from error


def _rank(certificate: Certificate) -> tuple[int, int, int]:
    return (certificate.epoch, *certificate.rank)


def _proof(certificate: Certificate) -> TipProof:
    votes = tuple((vote.seat, vote.signature) for vote in certificate.votes)
    return TipProof(certificate.kind, certificate.view, votes)


def rules_for(genesis: NextGenesis, layout: Layout) -> Rulebook:
    """Return the application of a recovered chain. Raise ConfigError if it is not the one in the home's settings."""
    if not genesis.application_name:
        return KNOWN
    return load_rules(genesis.application_name, load_config(layout.config, os.environ).node.application, layout)


def _check_state(genesis: NextGenesis, rows: StateRows, rules: Rulebook) -> None:
    """Raise InvalidInput unless `rows` is the state that the genesis names and the new members can be added to it."""
    genesis_flush(rules, VerifiedGenesis(SignedNextGenesis(genesis, ())), rows)


def unreadable_records_in(rows: StateRows) -> UnreadableRecords:
    """Report which records in the old chain's final state can no longer be decrypted after the chain recovery."""
    state = Overlay(NOTHING)
    state.apply(dict(rows))
    return unreadable_after_recovery(state)


def sign(
    root: Path, genesis: NextGenesis, file: Path, now_ms: int, organisation_keys: Path | None = None
) -> MemberSignature:
    """Check the new genesis against everything this home knows, and sign it as a member of the new chain.

    `file` is the state handover file. Raises InvalidInput, or ConfigError if this home has not closed the old chain.
    """
    genesis.check()
    if genesis.created_ms < now_ms + limits.PUBLICITY_MS:
        days = limits.PUBLICITY_MS // 86_400_000
        raise InvalidInput(
            f"the new chain would begin less than {days} days from now, which leaves too little time to object; "
            "assemble it again with a later date"
        )
    blocks, rows = state_handover.read(file, genesis.continues.chain)
    layout = Layout(existing_home(root), organisation_keys)
    if exists(layout.genesis) and load_founding(layout).application != genesis.application_name:
        raise InvalidInput("the new genesis names a different application than the old chain ran: do not sign")
    rules = rules_for(genesis, layout)
    _check_state(genesis, rows, rules)
    lines = state_handover.read_lines(file, rules, genesis, rows)
    if exists(layout.genesis):
        _check_by_own_ledger(Home.load(root, os.environ, organisation_keys=organisation_keys), genesis, blocks, lines)
    return sign_as_member(root, genesis, organisation_keys)


def _check_by_own_ledger(home: Home, genesis: NextGenesis, blocks: Blocks, lines: VerifiedLines | None) -> None:
    continued = genesis.continues
    tip, proof = continued.tip, continued.proof
    if home.founding.chain != continued.chain:
        raise InvalidInput(
            f"this home belongs to chain {home.founding.chain.hex()}, not to the chain that is being recovered"
        )
    end = execute_old(home, Certificate(proof.kind, tip.epoch, proof.view, tip.height, tip.hash, ()), blocks)
    if (end.tip, end.state_root, end.members) != (tip, continued.state_root, continued.members):
        raise InvalidInput(
            "executing the old chain in this home gives a different result from the one in the new genesis: do not sign"
        )
    if lines is not None and lines.missing > end.missing_lines:
        raise InvalidInput(
            f"the state handover file lacks {lines.missing} log lines, and this home only {end.missing_lines}: "
            "do not sign, but assemble the new chain in a home that has them"
        )


# Installing


def install(
    root: Path, signed: SignedNextGenesis, file: Path, now_ms: int, organisation_keys: Path | None = None
) -> VerifiedGenesis:
    """Install the new chain in a home, once its public notice period has ended. `file` is the state handover file.

    The old chain's files stay in the home, renamed to `NAME.former-…`. After a crash, running the command again
    finishes the job. Raises InvalidInput, or ConfigError if this home has not closed the old chain.
    """
    genesis, layout = signed.genesis, Layout(existing_home(root), organisation_keys)
    if now_ms < genesis.created_ms:
        raise InvalidInput(
            f"the new chain begins at {instant(genesis.created_ms)}; until then anybody may prove it void, so it "
            "cannot be installed yet"
        )
    _, rows = state_handover.read(file, genesis.continues.chain)
    rules = rules_for(genesis, layout)
    _check_state(genesis, rows, rules)
    state_handover.read_lines(file, rules, genesis, rows)
    with exclusive_lock(layout.lock):
        if exists(layout.genesis):
            installed = load_founding(layout)
            if installed.chain == genesis.chain:
                return installed
            _check_old_chain_closed(layout, installed.chain, genesis)
        for path in _old_chain_paths(layout, genesis.continues.chain):
            if exists(path):
                _set_aside(path, genesis.continues.chain)
        _adopt_current_account_key(layout, genesis)
        state_handover.keep(file, layout)
        return install_genesis(root, signed)


def _set_aside(path: Path, chain: ChainId) -> None:
    try:
        path.rename(path.with_name(f"{path.name}.former-{chain[:4].hex()}"))
    except OSError as error:
        raise ConfigError(
            f"{path} belongs to the old chain and cannot be renamed: {error.strerror}. If it is a mount point, set "
            "node.data in config.toml to a new folder and install again"
        ) from error
    sync_folder(path.parent)


def _check_old_chain_closed(layout: Layout, installed: ChainId, genesis: NextGenesis) -> None:
    if installed != genesis.continues.chain:
        raise InvalidInput(f"this home has chain {installed.hex()} installed, not the chain that is being recovered")
    if SignFloor(layout.sign_floor).closed != installed:
        raise ConfigError("this home has not closed the old chain; run 'p2pledger chain recover close' first")


def _adopt_current_account_key(layout: Layout, genesis: NextGenesis) -> None:
    """If the account key was rotated and the new member card has the newer key, make that the home's only one."""
    if exists(layout.account_now):
        present = SigningKey(load_seed(layout.account_now)).public
        if any(card.account == present for card in genesis.cards):
            layout.account_now.replace(layout.key("account"))
            sync_folder(layout.office)


def member_card(home: Home) -> SignedCard:
    """Return this organisation's member card for the new chain: its old member card, with the current account key."""
    account = SigningKey(load_seed(home.layout.account_present))
    return sign_card(replace(home.card, account=AccountKey(account.public)), account)


def _old_chain_paths(layout: Layout, chain: ChainId) -> Sequence[Path]:
    """Return the old chain's files. The genesis comes first, so that no node can start on a half-moved home."""
    data = layout.root / load_config(layout.config, os.environ).node.data
    first_start = layout.sign_floor.with_name("sign_floor.first_start")
    secrets = (layout.shares, layout.deposits)
    # After a crash, the handover file for the new chain may already be in place.
    inherited = () if state_handover.is_kept(layout, chain) else (state_handover.kept_in(layout),)
    rest = (*inherited, layout.joins, layout.passages, layout.address_book, layout.ports)
    return (layout.genesis, data, layout.sign_floor, first_start, *secrets, *rest)
