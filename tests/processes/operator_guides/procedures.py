"""One function for each section of the guides. It does by hand only what the section says in prose."""

import re

from tests.generated.maintenance.processes import until
from tests.processes.operator_guides.members import HOME
from tests.processes.operator_guides.pages import BACKUP, SET_UP, follows


@follows("operate/install.md", "Prepare your shell")
def prepare_shell(operator, *, preparation):
    operator.paste(preparation)


# Found a consortium


@follows(SET_UP, "Each member creates its keys")
def create_keys(assembler, others, *, create):
    for operator in (assembler, *others):
        operator.paste(create)
    for operator in others:
        operator.send("*.card", assembler)


@follows(SET_UP, "One member assembles the genesis")
def assemble_genesis(assembler, others, *, assemble):
    assembler.paste(assemble)
    assembler.send("genesis.unsigned", *others)


@follows(SET_UP, "Every member checks and signs it")
def sign_genesis(assembler, others, *, sign, combine):
    shown = {operator.paste(sign) for operator in (assembler, *others)}
    assert len(shown) == 1, "the members would not agree on the telephone"
    for operator in others:
        operator.send("*.sig", assembler)
    assembler.paste(combine)
    assembler.send("genesis.signed", *others)


@follows(SET_UP, "Each member starts its node")
def start_nodes(operators, *, peers, start, doctor):
    for operator in operators:
        operator.append("config.toml", peers)
        operator.paste(start)
    for operator in operators:
        operator.paste(doctor)


# Set up a whole hospital


@follows(SET_UP, "Open the ports")
def open_ports(operator, *, settings):
    operator.append("config.toml", settings)


@follows(SET_UP, "Describe the hospital")
def describe(operator, *, settings, staff):
    operator.append("config.toml", settings)
    if operator.member == "city":
        operator.append("staff.csv", staff)


@follows(SET_UP, "Start it")
def start_hospital(operator, *, start):
    assert len(operator.commands(start)) == 2
    operator.paste(start)
    assert len(operator.host.services()) == 4


@follows(SET_UP, "A member without records")
def publish_addresses(operator, *, publish):
    operator.paste(publish)


@follows(SET_UP, "Work with another hospital")
def name_replica(operator, *, settings):
    operator.append("config.toml", settings)
    start_hospital(operator)


@follows(SET_UP, "Back up")
def make_first_backup(operator, *, backup):
    operator.paste(backup)


@follows(SET_UP, "Check it")
def await_doctor(operator, *, doctor):
    operator.paste(doctor)


# Back up and restore


@follows(BACKUP, "Back up")
def back_up(operator, *, backup):
    operator.paste(backup)


@follows(BACKUP, "Rehearse a restore")
def count_drilled_records(operator, *, drill):
    return int(re.search(r"records opened +(\d+)", operator.paste(drill))[1])


@follows(BACKUP, "Restore a member")
def restore(operator, check_restored_vault, *, files, first_start, node, vault, services, doctor):
    host = operator.host
    operator.paste(files)
    check_restored_vault()

    host.begin(*operator.commands(first_start))
    until(lambda: "node_started" in host.output, "the node logs node_started")
    host.press_ctrl_c()
    assert host.finish().status == 0

    operator.paste(node)
    operator.paste(vault)
    accept_losses(operator)
    operator.paste(services)
    assert "restored" not in operator.paste(doctor), "the guide leaves something to do"


@follows(BACKUP, "What a restore loses")
def accept_losses(operator, *, losses):
    operator.paste(losses)


@follows(BACKUP, "Back up the vault alone")
def back_up_vault(operator, lose_vault, *, create, check_and_restore):
    (set_id,) = set(re.findall(r"\b[0-9a-f]{32}\b", operator.paste(create)))
    lose_vault()
    for command in operator.commands(check_and_restore):
        operator.host.succeed(command.replace("SET", set_id))


# Move


@follows(BACKUP, "Move to another machine")
def move(old, new, *, pack, unpack, delete):
    old.paste(pack)
    assert not old.host.services()
    archive = "/srv/admin/member.tar.gz"
    new.host.path(archive).write_bytes(old.host.path(archive).read_bytes())
    for mounted in ("/mnt/backup", "/mnt/other-site"):
        old.host.path(mounted).rename(new.host.path(mounted))
    new.paste(unpack)
    publish_new_address(new)
    await_doctor(new)
    old.paste(delete)


@follows(BACKUP, "After a change of address")
def publish_new_address(operator, *, publish):
    file = operator.host.path(HOME / "config.toml")
    file.write_text(file.read_text().replace("ledger.city.example", "ledger2.city.example"))
    operator.paste(publish)
