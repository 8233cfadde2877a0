"""The operators' procedures, step by step as the guides describe them.

Operators wait for `doctor` only before a disk is given up, as the guides demand. Every other procedure follows the last
one at once, also while a machine is lost or a key is being reshared, and it is up to the commands to refuse.
"""

import re
import shutil
import time
from functools import partial
from pathlib import Path

from tests.generated.maintenance import patients
from tests.generated.maintenance.assertions import object_of
from tests.generated.maintenance.consortium import CUSTODIAN, FOUNDERS, HOLDER, Member
from tests.generated.maintenance.processes import PATIENCE_S, Failure, succeed, until
from tests.generated.maintenance.world import Refusal

VALIDATORS_MAX = 5
_REFUSALS = (2, 4, 75)
"""The exit statuses for invalid input, a refusal by the ledger, and "try again later"."""
_CUSTODIAN_FILES = ("vault", "vault-copies", "office.db", "staff.csv", "erasures", "vault-backups", "labels")


def attempt(member, *words):
    """Run a command that may refuse with a reason."""
    done = member.run(*words)
    if done.status in _REFUSALS and (reason := re.search(r"^(?:error|refused): (.+)", done.stderr, re.MULTILINE)):
        raise Refusal(reason[1])
    if done.status:
        raise Failure(str(done))
    return done


# Backups and lost machines


def back_up(world, name):
    """Back up, and keep an off-site copy of the folder as it was after the first backup."""
    member = world.consortium.members[name]
    until(lambda: not any(member.backups.glob(time.strftime("%Y-%m-%dT%H%M%SZ", time.gmtime()))), "a second passes")
    done = member.run("member", "backup", "--to", member.backups, "--keys", _keys(member.backups), "--keep", 3)
    if done.status == 1 and "the backup is incomplete" in done.stderr:
        raise Refusal(done.stderr[done.stderr.index("the backup is incomplete") :].strip())
    if done.status:
        raise Failure(str(done))
    member.unsaved_keys.clear()
    if not _tape(member).exists():
        _copy_with_keys(member.backups, _tape(member))


def start_backups_anew(world, member):
    """Replace all backups after a change of settings, which a restore would otherwise undo."""
    for folder in (member.backups, _keys(member.backups), _tape(member), member.home / "vault-backups"):
        shutil.rmtree(folder)
    back_up_when_complete(world, member)


def _keys(backups):
    return Path(f"{backups}.keys")


def _copy_with_keys(source, target):
    """Copy the keys too, against the guide, so that erased records can come back."""
    for old, new in ((source, target), (_keys(source), _keys(target))):
        shutil.rmtree(new, ignore_errors=True)
        shutil.copytree(old, new)


def _tape(member):
    return member.backups.with_suffix(".tape")


def lose(world, name):
    """Lose a machine. Two lost disks at a time would be more than a consortium of four survives."""
    member = world.consortium.members[name]
    if not member.is_lost:
        settle(world, member)
        member.lose()


def restore(world, name):
    lose(world, name)
    _replace_lost_machine(world, world.consortium.members[name])


def restore_older(world, name):
    lose(world, name)
    member = world.consortium.members[name]
    _replace_lost_machine(world, member, "--backup", min(member.backups.glob("2*Z")).name)


def restore_tape(world, name):
    """Lose the backup folder too. The off-site copy still has whatever was erased since."""
    lose(world, name)
    member = world.consortium.members[name]
    _copy_with_keys(_tape(member), member.backups)
    _replace_lost_machine(world, member)


def _replace_lost_machine(world, member, *options):
    member.succeed("member", "restore", member.backups, "--keys", _keys(member.backups), *options)
    member.is_lost = False
    member.configure()
    if world.stores is not None and member.name == CUSTODIAN:
        _join_database(member)
    member.start("--accept-resign-risk")
    helper = world.consortium.voters(but=member)[0]
    until(
        lambda: member.metric("consensus_epoch") >= helper.metric("consensus_epoch") >= 0,
        f"{member.name} has caught up",
    )
    _recover_keys(world, member, helper)
    member.wait_ready()
    member.start_vault()
    if member.name == CUSTODIAN:
        member.succeed("vault", "repair", "--restore")
        world.gateway.restart()
    member.succeed("node", "lines", "status", "--wait")
    while world.postponed and not world.consortium.holder.is_lost:
        world.postponed.pop(0)()


def _join_database(member):
    """Use the database that has survived. The old machine's keys of backups are on the new one now."""
    member.succeed("store", "join", typed="y\n")
    for row in member.succeed("vault", "machines").json:
        if row["keeps"] == "keys of vault backups":
            member.succeed("vault", "machines", "--forget", row["id"])


def _recover_keys(world, member, helper):
    """Do what the guide says about a backup from before a change of keys."""
    if member.phrase is not None and member.succeed("keys", "phrase", "account").json["phrase"] != member.phrase:
        member.succeed("keys", "restore", "account", *helper.node_option, typed=member.phrase)
        member.unsaved_keys.add("account")
    if member.is_validator:
        seats = {row["validator"] for row in helper.succeed("member", "list").json}
        if member.card["validator"] not in seats:
            new_consensus_key(world, member.name)


def replace_disk(world, name):
    member = world.consortium.members[name]
    settle(world, member)
    attempt(member, "node", "lines", "can-wipe")
    member.stop_node()
    shutil.rmtree(member.home / "data")
    member.start("--accept-resign-risk")
    member.succeed("node", "lines", "status", "--wait")
    member.wait_ready()


def move(world, name):
    """Take the home to a machine with another address."""
    member = world.consortium.members[name]
    member.stop()
    member.home = Path(shutil.move(member.home, world.new_name(name)))
    member.change_address()
    member.configure()
    member.succeed("keys", "check")
    member.start()
    member.publish()
    member.wait_ready()
    member.start_vault()
    if name == CUSTODIAN:
        world.gateway.restart()


# Keys


def new_consensus_key(world, name):
    member = world.consortium.members[name]
    member.stop_node()
    try:
        card = _new_card(world, member)
    except Refusal:
        member.start()
        member.wait_ready()
        raise
    member.start()
    epoch = _epoch(world)
    member.succeed("member", "replace", card)  # The old key is erased, so there is no way back.
    _wait_for_epoch(world, epoch + 1)
    member.wait_ready()


def _new_card(world, member):
    card = world.new_name("card")
    attempt(member, "node", "new-consensus-key", "--yes", "--card", card)
    member.unsaved_keys.add("consensus")
    return card


def new_account_key(world, name):
    member = world.consortium.members[name]
    member.succeed("keys", "next")
    member.succeed("keys", "rotate")
    member.phrase = member.succeed("keys", "phrase", "account").json["phrase"]
    member.unsaved_keys.add("account")


def new_machine(world, name):
    """Replace a validator with a new home, which has a new node key and a new consensus key."""
    consortium, card = world.consortium, world.new_name("card")
    old, new = consortium.members[name], Member(name)
    new.home, new.phrase = Path(world.new_name(name)), old.phrase
    new.backups, helper = new.home.with_suffix(".backups"), consortium.voters(but=old)[0]
    keys = ("--organisation-keys", old.home / "keys")
    new.succeed("node", "init-replacement", old.home / "card.json", "--card", card, *keys)
    for key in [*(old.home / "keys").glob("account.*"), old.home / "keys" / "box.key"]:
        shutil.copy2(key, new.home / "keys")
    _join(new, helper)
    try:
        _change(world, new, "member", "replace", card, *helper.node_option)
    except BaseException:
        new.stop()
        raise
    consortium.members[name] = new
    try:
        new.wait_ready()
        new.publish()
    finally:
        old.stop()
    if new.serves_vault:
        _move_vault(world, old, new)
    back_up_when_complete(world, new)


def _move_vault(world, old, new):
    for name in _CUSTODIAN_FILES:
        if (old.home / name).exists():
            shutil.move(old.home / name, new.home / name)
    shutil.copy(old.home / "config.toml", new.home)
    new.configure()
    if world.stores is not None and new.name == CUSTODIAN:
        _join_database(new)
    new.start_vault()
    if new.name == CUSTODIAN:
        world.gateway.custodian = new
        world.gateway.restart()


# Members and the protocol version


def admit(world, name):
    """Admit a newcomer, or a former member again."""
    consortium, sponsor = world.consortium, world.consortium.voters()[0]
    member = consortium.members.get(name)
    if member is None:
        member, card = Member(name), world.new_name("card")
        member.is_validator = False
        member.succeed("node", "init", "--name", name, "--kind", "hospital", "--card", card)
        consortium.members[name] = member
        _join(member, sponsor)
    else:
        if member.is_running:
            member.stop_node()
        card = _new_card(world, member)
        member.start()
    try:
        _change(world, sponsor, "member", "admit", card, voters=consortium.voters(but=sponsor))
    except Refusal:
        _retire(member)
        raise
    member.is_validator = True
    member.wait_ready()
    member.publish()
    if not member.backups.exists():
        back_up_when_complete(world, member)


def _join(member, helper):
    member.succeed("node", "join", "genesis", "--node", helper.address("client"))
    (member.home / "config.toml").touch()
    member.configure()
    member.start()


def remove(world, name):
    member = world.consortium.members[name]
    proposer, *others = world.consortium.voters(but=member)
    _change(world, proposer, "member", "remove", name, voters=others, leaving=member)
    _retire(member)


def leave(world, name):
    member = world.consortium.members[name]
    _change(world, member, "member", "leave", leaving=member)
    _retire(member)


def _retire(member):
    """Switch a former member's node off, unless it has a vault to serve."""
    member.is_validator = False
    member.unsaved_keys.discard("consensus")  # A former validator erases it.
    if not member.serves_vault:
        member.stop()


def upgrade(world, name):
    proposer = world.consortium.members[name]
    _change(world, proposer, "chain", "upgrade", "propose", voters=world.consortium.voters(but=proposer))
    world.consortium.version += 1


def _change(world, proposer, *command, voters=(), leaving=None):
    """Propose a change, vote for it, and wait until it takes effect. Withdraw it if a vote is refused."""
    consortium, epoch = world.consortium, _epoch(world)
    done = attempt(proposer, *command)
    number, node = done.json["proposal"], consortium.voters()[0].node_option
    count = len(consortium.validators)
    try:
        # A change that waits for key shares would wait for ever if a machine is lost, or if too few would stay.
        if (waits := re.search("the change waits.+", done.stderr)) and (consortium.lost or "Admit another" in waits[0]):
            raise Refusal(waits[0])
        needed = (count + (count - 1) // 3) // 2 if voters or command[1] == "remove" else 0
        if len(voters) < needed:
            raise Refusal(f"the proposal needs {needed} more votes, and only {len(voters)} members can vote")
        for voter in voters[:needed]:
            attempt(voter, "proposal", "agree", number)
    except Refusal:
        proposer.succeed("proposal", "reject", number, *node)
        raise
    _wait_for_epoch(world, epoch + 1, but=leaving)


def _epoch(world):
    return max(one.metric("consensus_epoch") for one in world.consortium.voters())


def _wait_for_epoch(world, epoch, but=None):
    for member in world.consortium.voters(but=but):
        until(lambda one=member: one.metric("consensus_epoch") >= epoch, f"the change takes effect at {member.name}")


# Erasure


def erase(world, name):
    """Erase a patient's oldest record. A holder that is lost deletes and certifies when it is back."""
    consortium, patient = world.consortium, world.patients[name]
    record, letter, order = patient.records[0], world.new_name("letter"), world.new_name("order")
    asked = succeed("erase", "request", "--record", record.ref, "--letter", letter, *world.person(name, CUSTODIAN))
    erasure = re.search(r"erasure (\w{32})", asked.stderr)[1]
    stored = world.stores and object_of(world, record)
    consortium.custodian.succeed("erase", "decide", erasure, "--letter", letter)
    patient.records.remove(record)
    if world.stores is not None:
        _await_certificate(world, CUSTODIAN, erasure, stored)
        patient.erased.append(record)
        by_holder = partial(_await_certificate, world, HOLDER, erasure, stored)
        world.postponed.append(by_holder) if consortium.holder.is_lost else by_holder()
        return
    run = ("erase", "run", erasure, "--order-to", order)

    def at_the_custodian():
        consortium.custodian.succeed(*run)
        consortium.custodian.succeed("erase", "certify", erasure)
        patient.erased.append(record)

    def at_the_holder():
        consortium.holder.succeed("erase", "replica", erasure, "--order", order)
        consortium.holder.succeed("erase", "certify", erasure)

    if consortium.holder.is_lost and consortium.custodian.run(*run[:3]).status == 75:  # It may need the replica.
        world.postponed += [at_the_custodian, at_the_holder]
        return
    at_the_custodian()
    if consortium.holder.is_lost:
        world.postponed.append(at_the_holder)
    else:
        at_the_holder()


def _await_certificate(world, name, erasure, stored):
    """Wait for a member's vault service, which erases by itself."""

    def has_certified():
        rows = world.consortium.custodian.succeed("erase", "status").json
        return not any(row["erasure"] == erasure and name in row["missing"] for row in rows)

    until(has_certified, f"{name} certifies the erasure", 3)
    world.certified.add((name, stored))


# Following doctor's advice


def back_up_when_complete(world, member):
    member.succeed("node", "lines", "status", "--wait")
    try:
        back_up(world, member.name)
    except Refusal as refusal:
        raise Failure(f"{member.name} cannot back up: {refusal}") from None


def restore_lost(world):
    if world.consortium.lost is not None:
        _replace_lost_machine(world, world.consortium.lost)


def settle(world, *members):
    """Restore a lost machine, and follow `doctor` until it passes at these members and at the custodian."""
    restore_lost(world)
    for member in dict.fromkeys([world.consortium.custodian, *members]):
        deadline_s = time.monotonic() + PATIENCE_S
        while (done := member.run("doctor")).status:
            if time.monotonic() > deadline_s:
                raise Failure(f"doctor does not pass at {member.name}, whatever it advises: {done.json['findings']}")
            if not follow_advice(world, member, done.json["findings"]):
                time.sleep(2)


def follow_advice(world, member, findings):
    """Run the first command that `doctor` advises, and return whether there was one. Other findings must pass."""
    advice = " ".join(one["remedy"] for one in findings if one["member"] == member.name)
    if "identity import-identifiers" in advice:
        patients.import_identifiers(world)
    elif "'p2pledger vault repair'" in advice and not world.consortium.holder.is_lost:
        member.succeed("vault", "repair")
    elif "'p2pledger member backup' again" in advice or "'p2pledger member backup', which saves" in advice:
        back_up_when_complete(world, member)
    elif "'p2pledger member drill'" in advice:
        back_up_when_complete(world, member)
        copy = shutil.copytree(member.backups, world.new_name("off-site"))
        member.succeed("member", "drill", copy, "--keys", _keys(member.backups))
    elif "go through 'p2pledger member losses'" in advice and member.run("member", "losses").status == 0:
        member.succeed("member", "losses", "--accept")  # Only with nothing urgent left, so no record is given up.
    else:
        return False
    return True


PROCEDURES = {
    "back-up": back_up,
    "lose": lose,
    "restore": restore,
    "restore-older": restore_older,
    "restore-tape": restore_tape,
    "replace-disk": replace_disk,
    "move": move,
    "new-consensus-key": new_consensus_key,
    "new-account-key": new_account_key,
    "new-machine": new_machine,
    "admit": admit,
    "remove": remove,
    "leave": leave,
    "erase": erase,
    "upgrade": upgrade,
}


def possible_procedures(world):
    """Return, for each procedure, the members or patients for whom an operator could try it now."""
    consortium = world.consortium
    running, voters = [one.name for one in consortium.running], [one.name for one in consortium.voters()]
    validators, lost = [one.name for one in consortium.validators], consortium.lost
    # With fewer than four validators, every key share is needed, and no disk may be lost.
    spare = [one.name for one in consortium.running if len(validators) >= 4 or not one.is_validator]
    restorable = spare if lost is None else [lost.name]
    former = [one.name for one in consortium.members.values() if not one.is_validator and not one.is_lost]
    newcomer = f"clinic{len(consortium.members) - len(FOUNDERS) + 1}"
    return {
        "back-up": running,
        "lose": [name for name in spare if name != CUSTODIAN and lost is None],
        "restore": restorable,
        "restore-older": restorable,
        "restore-tape": restorable,
        "replace-disk": spare,
        "move": running,
        "new-consensus-key": voters,
        "new-account-key": running,
        "new-machine": voters,
        "admit": [*former, newcomer] if len(validators) < VALIDATORS_MAX else [],
        "remove": validators,
        "leave": voters,
        "erase": [one.name for one in world.patients.values() if len(one.records) > 1],
        "upgrade": voters if consortium.version < 4 else [],
    }
