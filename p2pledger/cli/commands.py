"""The names of the commands: the top-level commands under their headings, and the aliases for earlier releases.

This module holds only data, so that `p2pledger --help` can list the commands without importing any of them.
"""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class TopLevelCommand:
    """An entry in the output of `p2pledger --help`."""

    name: str
    target: str
    """Where the command is defined, as `module:attribute`, relative to `p2pledger.cli`."""
    summary: str


SECTIONS = {
    "Try it": (
        TopLevelCommand("demo", "demo:demo", "Run a local four-member network and watch it work."),
        TopLevelCommand("sim", "sim:sim", "Simulate consortia under faults and Byzantine validators."),
        TopLevelCommand("chaos", "chaos:chaos", "Run real nodes on failing machines, and check that nothing is lost."),
    ),
    "Run a node": (
        TopLevelCommand("start", "node.start:start", "Run this home's node."),
        TopLevelCommand("status", "node.status:status", "Show the state of a node and its consortium."),
        TopLevelCommand("doctor", "node.doctor:doctor", "Find out what is wrong with the chain or the records."),
        TopLevelCommand("config", "node.config:config", "Check a member's settings."),
        TopLevelCommand("keys", "node.keys:keys", "Show, back up, restore and rotate a node's keys."),
        TopLevelCommand("node", "node.node:node", "Set up and maintain a node: init, reload, backup, compact."),
    ),
    "Govern the consortium": (
        TopLevelCommand(
            "genesis", "governance.genesis:genesis", "Found a consortium: assemble, sign and install its genesis."
        ),
        TopLevelCommand("member", "governance.member:member", "Admit, remove and suspend members; back up your own."),
        TopLevelCommand(
            "proposal",
            "governance.proposals:proposal_group",
            "List proposals, vote on them and propose new parameters.",
        ),
        TopLevelCommand(
            "contract", "contracts.contract:contract", "Deploy and use the consortium's own contracts and policies."
        ),
        TopLevelCommand("chain", "governance.chain:chain", "Inspect, upgrade, prune and recover the chain."),
        TopLevelCommand("tx", "governance.tx:tx", "Sign and submit transactions, and get their receipts."),
    ),
    "People and access": (
        TopLevelCommand("wallet", "identities.wallet:wallet", "Create, use, back up and recover a person's wallet."),
        TopLevelCommand("identity", "identities.identity:identity", "Register people and manage their roles."),
        TopLevelCommand(
            "patient", "records.patient:patient", "Record paper forms, issue claim codes, merge duplicates."
        ),
        TopLevelCommand(
            "naming", "identities.naming:naming", "Rename accounts; change identity provider or FHIR server."
        ),
        TopLevelCommand("consent", "consents.consent:consent", "Grant, restrict, revoke and list consents."),
        TopLevelCommand(
            "access", "access_log.access:access", "Request access to records, and handle emergency access."
        ),
        TopLevelCommand("audit", "access_log.audit:audit", "Show, watch and export who accessed what, when and why."),
    ),
    "Records": (
        TopLevelCommand("record", "records.record:record", "Ingest, read and export health records."),
        TopLevelCommand("labels", "records.labels:labels", "Build the tables that say which codes are sensitive."),
        TopLevelCommand("erase", "records.erase:erase", "Request, decide, carry out and certify erasures."),
        TopLevelCommand("vault", "records.vault:vault", "Serve, back up and repair the store of encrypted records."),
    ),
    "Services": (
        TopLevelCommand("gateway", "services.gateway:gateway", "Run a FHIR R4 gateway that enforces consents."),
        TopLevelCommand("adt", "services.adt:adt", "Enrol and merge patients from an HL7 v2 ADT feed."),
        TopLevelCommand(
            "provisioning", "services.scim:provisioning", "Receive staff from an identity provider, over SCIM."
        ),
        TopLevelCommand("api", "services.api:api", "Serve deployed contracts to applications, over HTTP."),
        TopLevelCommand("portal", "services.portal:portal", "Run the web portal for patients and staff."),
        TopLevelCommand("store", "services.store:store", "Set up and upgrade the services' database."),
    ),
    "Applications": (
        TopLevelCommand("trial", "applications.trial:trial", "Register clinical trials and verify their reports."),
        TopLevelCommand(
            "vitals", "applications.vitals:vitals", "Collect vital signs and prove that they are unaltered."
        ),
        TopLevelCommand(
            "medicine", "applications.medicine:medicine", "Track medicines from manufacture to dispensing or recall."
        ),
    ),
    "Other": (
        TopLevelCommand("verify", "access_log.verify:verify", "Verify a proof offline, against the genesis."),
        TopLevelCommand("explain", "explain:explain", "Explain a refusal code or an exit status."),
        TopLevelCommand("version", "version:version", "Show the version of this program."),
        TopLevelCommand("completion", "completion:completion", "Print a completion script for your shell."),
    ),
}
COMMANDS = {command.name: command for section in SECTIONS.values() for command in section}

ALIASES = {
    "member init": "node init",
    "member card": "node card",
    "member join": "node join",
    "member machine": "node init-replacement",
    "member consensus-key": "node new-consensus-key",
    "observer init": "node init-observer",
    "reload": "node reload",
    "resync": "node resync",
    "compact": "node compact",
    "sizes": "node sizes",
    "top": "node top",
    "signer": "node signer",
    "snapshot save": "node snapshot save",
    "snapshot install": "node snapshot install",
    "archive import": "node archive import",
    "archive list": "node archive list",
    "archive show": "node archive show",
    "archive verify": "node archive verify",
    "backup home": "node backup",
    "consortium create": "genesis create-local",
    "members list": "member list",
    "members admit": "member admit",
    "members remove": "member remove",
    # This has always proposed to remove the validators. It is not `member suspend`, which freezes an organisation.
    "members suspend": "member remove",
    "members replace": "member replace",
    "members leave": "member leave",
    "members parameters": "proposal parameters",
    "members rules": "chain upgrade propose",
    "proposals list": "proposal list",
    "proposals agree": "proposal agree",
    "proposals reject": "proposal reject",
    "upgrade status": "chain upgrade status",
    "rules promise": "chain upgrade promise",
    "rules adopt": "chain upgrade adopt",
    "refound close": "chain recover close",
    "refound card": "chain recover card",
    "refound assemble": "chain recover assemble",
    "refound show": "chain recover show",
    "refound sign": "chain recover sign",
    "refound install": "chain recover install",
    "refound check": "chain recover check",
    "sharing status": "chain threshold-key status",
    "sharing begin": "chain threshold-key create",
    "sharing refresh": "chain threshold-key refresh",
    "block get": "chain block get",
    "block tail": "chain block tail",
    "prune": "chain prune",
    "usage": "chain usage",
    "guardian invite": "wallet guardian invite",
    "guardian accept": "wallet guardian accept",
    "guardian set": "wallet guardian set",
    "guardian status": "wallet guardian status",
    "guardian approve": "wallet guardian approve",
    "guardian freeze": "wallet guardian freeze",
    "guardian keep": "wallet guardian store-card",
    "recovery request": "wallet recovery request",
    "recovery start": "wallet recovery start",
    "recovery status": "wallet recovery status",
    "recovery veto": "wallet recovery veto",
    "recovery finalize": "wallet recovery finalize",
    "recovery open": "wallet recovery open",
    "people import": "identity import-identifiers",
    "access reviews": "access unreviewed",
    "emergency seal": "access emergency seal",
    "emergency keep": "access emergency store",
    "emergency open": "access emergency open",
    "emergency status": "access emergency status",
    "emergency anchor": "access emergency anchor",
    "watch": "audit watch",
    "backup make": "vault backup create",
    "backup list": "vault backup list",
    "backup check": "vault backup check",
    "backup restore": "vault backup restore",
    "gateway keep": "gateway store-cards",
    "pages serve": "portal serve",
    "pages admit": "portal admit",
    "pages copy": "portal copy",
    "pages reason": "portal reason",
    "pages sign-names": "portal sign-names",
    "pages notices serve": "portal notices serve",
    "pages notices end": "portal notices end",
    "staff serve": "portal staff serve",
    "staff key": "portal staff key",
    "staff names": "portal staff names",
    "medicine keep": "medicine cancel-shipment",
}
"""The current name of each command that was released under another one.

An alias runs the very same command, but is left out of help, shell completion and suggestions. To rename a command, add
a row here; rows are never removed.
"""
