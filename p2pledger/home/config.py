"""A node's local settings (config.toml): where it listens, which peers it dials, and how much load it accepts.

Everything that nodes must agree on is a genesis parameter, never a setting. Two nodes with different settings may
differ in how busy they get, but not in which blocks they accept.

A flag overrides the environment (P2PLEDGER_SECTION__KEY), which overrides the file, which overrides the default. Every
mistake raises ConfigError with the dotted name of the setting, its value and the rule that it breaks.
"""

import json
import re
import tomllib
from collections.abc import Mapping
from ipaddress import ip_address
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple, get_origin

import msgspec
from msgspec import Meta

from p2pledger.home.hospital_settings import (
    REQUIRED,
    BackupSection,
    HospitalSection,
    NoticesSection,
    PartnerSection,
    PortalSection,
    ScimSection,
    StaffSection,
)
from p2pledger.home.paths import exists
from p2pledger.home.store_settings import StoreSection
from p2pledger.network.outgoing_settings import OutgoingSection
from p2pledger.primitives import limits
from p2pledger.primitives.errors import ConfigError, InvalidInput
from p2pledger.primitives.text import text_of

ENV_PREFIX = "P2PLEDGER_"
_PLACE = re.compile(r"([^=]+)=([^=,]*)")
"""One name=value pair in an environment variable. Names may contain commas; addresses do not."""
VAULT_DEFAULTS = "vault-defaults.toml"
"""An optional file beside config.toml, with other defaults for `[vault]`. 'genesis create-local' writes it.

config.toml cannot hold them: scripts append their own `[vault]` section, and earlier releases refuse any new one.
"""
AUTO_ERASE = "auto-erase"
"""An empty file beside config.toml that makes `vault.auto_erase` the default. Release 0.4.0 refuses that key in both
settings files, and must still be able to run in a new home.
"""
OWN_KEYS = "own-keys"
"""The same for `vault.own_keys`."""
CONFIG_BYTES_MAX = 256 * 1024
MIB = 1024 * 1024

Positive = Annotated[int, Meta(ge=1, le=2**31 - 1)]


class Address(NamedTuple):
    """A host and port to listen on or to dial. When listening, port 0 means any free port."""

    host: str
    port: int

    @staticmethod
    def parse(text: str) -> "Address":
        """Parse `host:port` or `[v6]:port`. Raises ConfigError."""
        match = re.fullmatch(r"(?:\[([0-9A-Fa-f:.]+)\]|([A-Za-z0-9._-]+)):([0-9]{1,5})", text)
        if match is None or int(match[3]) > 65_535:
            raise ConfigError(f"{text!r} is not host:port (IPv6 as [::1]:7420)")
        host = match[1] or match[2]
        try:
            host.encode("idna")  # the resolver does the same before it looks up a name
        except UnicodeError as error:
            raise ConfigError(f"{text!r}: each part of a host name must have 1 to 63 characters") from error
        return Address(host, int(match[3]))

    @property
    def is_loopback(self) -> bool:
        """Whether only this machine can reach the address. The only host name that counts is localhost."""
        try:
            return ip_address(self.host).is_loopback
        except ValueError:
            return self.host == "localhost"

    @property
    def local(self) -> "Address":
        """The address at which this machine reaches a port that listens here."""
        return Address({"0.0.0.0": "127.0.0.1", "::": "::1"}.get(self.host, self.host), self.port)  # noqa: S104

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


UNLISTED = Address("", 0)
"""Stands for the address that a member has published."""


class _Section(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A table in config.toml."""


class NodeSection(_Section, frozen=True):
    """The node's stores and log."""

    data: str = "data"
    """Directory of the stores, absolute or relative to the home. Change it to put the stores on a volume of their own,
    which must be a local disk and never a network share.
    """
    map_gib: Annotated[int, Meta(ge=1, le=4096)] = 64
    """Minimum address space to reserve for each store, in GiB; more is reserved if the disk is larger. Disk space is
    used only as the store fills. Raise it if a store reports that it is full although the disk is not.
    """
    free_mib_min: Annotated[int, Meta(ge=0, le=MIB)] = 256
    """Free disk space, in MiB, below which the node refuses to start and the vault is not ready. A running node warns
    when less than eight times as much is left. Raise it to be warned earlier.
    """
    log_level: Literal["debug", "info", "warning", "error"] = "info"
    """The lowest level that is logged. Use `debug` while you investigate a problem."""
    log_format: Literal["json", "console"] = "json"
    """`json` writes one JSON object per line, for log collectors. `console` is easier for people to read."""
    application: str = ""
    """The code of the application that the genesis names, as `module:NAME` or `path/to/file.py:NAME`. A relative path
    starts at the home. Leave it empty on a chain that runs the health application.
    """


class P2PSection(_Section, frozen=True):
    """Settings for the links to the other members' nodes, which use mutual TLS."""

    listen: str = "0.0.0.0:7420"
    """The host:port on which this node accepts links from other members. Open this port to them in your firewall."""
    advertise: str = ""
    """The host:port at which other members reach this node, if that differs from `listen`. Set it after a move or
    behind NAT: the node then dials all peers itself, because their settings may still have another address.
    """
    peers: dict[str, str] = msgspec.field(default_factory=dict)
    """The addresses of the other members. Each key is a member name, or an organisation or node id in hexadecimal; each
    value is host:port. If that address fails, the node tries the one that the member has published. On a founder's
    node, list every other founder or none: unless the table is empty, founders that are not listed get no direct link.
    """
    handshakes_max: Annotated[int, Meta(ge=1, le=1024)] = 64
    """How many incoming connections may be in the TLS handshake at once, before they have shown a member's certificate.
    It limits what outsiders can tie up; raise it only for a large consortium.
    """
    queue_bytes_max: Annotated[int, Meta(ge=limits.FRAME_BYTES_MAX, le=1024 * MIB)] = 32 * MIB
    """How many unsent bytes may be queued for one peer. Beyond that, the link is dropped and dialled again, and the
    peer fetches what it missed. Raise it if bursts keep dropping the link to a slow peer.
    """
    bytes_per_s_max: Annotated[int, Meta(ge=limits.FRAME_BYTES_MAX)] = 64 * MIB
    """How many bytes per second one peer may send. A faster peer is throttled, not disconnected. Lower it to protect a
    small machine; raise it if catching up is limited by it.
    """
    messages_per_s_max: Positive = 20_000
    """How many messages per second one peer may send. A faster peer is throttled, not disconnected."""
    idle_s_max: Annotated[int, Meta(ge=5, le=3600)] = 30
    """Seconds of silence after which a link is closed and dialled again. Healthy peers send pings in between. Lower it
    to notice dead links sooner; raise it on an unreliable network.
    """


class SignerSection(_Section, frozen=True):
    """Settings for where this validator's consensus key is kept. By default the node signs its votes itself, with
    keys/consensus.key.
    """

    at: str = ""
    """The address of a remote signer ('p2pledger node signer'), as host:port or unix:/path. Set it to run standby
    copies of this node: the signer holds the key and signs for one copy at a time. keys/consensus.key must then not be
    in this home.
    """
    listen: str = ""
    """The address on which 'p2pledger node signer' listens, as host:port or unix:/path. Set it in the signer's home
    only.
    """
    module: str = ""
    """Path of the PKCS#11 library of a hardware security module (HSM). Set it to keep the consensus key in the HSM, and
    put the PIN in keys/pin.
    """
    token: str = ""
    """The label of the HSM token that holds the consensus key. Required with `module`."""
    label: str = "p2pledger consensus"
    """The label of the consensus key in that token. Change it if one token holds the keys of several validators."""


class ClientSection(_Section, frozen=True):
    """The client port, which wallets, gateways and the command line use."""

    listen: str = "127.0.0.1:7421"
    """The host:port on which this node accepts clients. In production, open it to all members' gateways, because a
    reader collects key shares from most of the validators.
    """
    advertise: str = ""
    """The host:port at which clients reach `listen`, which the node announces to its peers and `member publish --host`
    publishes. Set it if the port is behind NAT.
    """
    connections_max: Annotated[int, Meta(ge=1, le=65_536)] = 256
    """How many client connections may be open at once. Unregistered clients may use half of them. The node lowers the
    limit if the process may not open enough files.
    """
    requests_max: Annotated[int, Meta(ge=1, le=65_536)] = 1024
    """How many unanswered requests one connection may have. Beyond that, the node stops reading from it until some are
    answered. Raise it for a gateway that carries many users over one connection.
    """
    pending_bytes_max: Annotated[int, Meta(ge=limits.CLIENT_FRAME_BYTES_MAX)] = 16 * MIB
    """How many bytes of replies may be waiting for one client to read them. Beyond that, its connection is closed.
    Raise it only for clients that request many large replies at once.
    """


class OpsSection(_Section, frozen=True):
    """The ops port: /livez, /readyz, /version and /metrics over plain HTTP."""

    listen: str = "127.0.0.1:7422"
    """The host:port of the ops port. It has no authentication, so it must be a loopback address unless
    `allow_remote` is set. Change the port if several nodes share a machine.
    """
    allow_remote: bool = False
    """Whether `listen` and `vault.ops_listen` may be other addresses than loopback. Set it only if a firewall or a
    network policy limits who can reach these ports.
    """
    doctor_every_s: Annotated[int, Meta(ge=0, le=86_400)] = 300
    """How often the vault service runs `doctor`, for the metric `p2pledger_doctor_findings`. While something is wrong,
    it does so at least once a minute. 0: never.
    """


class VerifySection(_Section, frozen=True):
    """Signature verification."""

    threads: Annotated[int, Meta(ge=-1, le=64)] = -1
    """How many worker threads verify signatures. -1 means one fewer than there are CPUs, but at least one. 0 verifies
    in the main thread, which is best when several nodes share a CPU.
    """


class MempoolSection(_Section, frozen=True):
    """The mempool: transactions that wait at this node to be ordered. The defaults are also the upper limits."""

    transactions_max: Annotated[int, Meta(ge=1, le=limits.MEMPOOL_TRANSACTIONS_MAX)] = limits.MEMPOOL_TRANSACTIONS_MAX
    """How many transactions may wait. When the mempool is full, clients are told to try again. Lower it to
    save memory.
    """
    bytes_max: Annotated[int, Meta(ge=limits.TRANSACTION_BYTES_MAX, le=limits.MEMPOOL_BYTES_MAX)] = (
        limits.MEMPOOL_BYTES_MAX
    )
    """How many bytes of transactions may wait. Lower it to save memory."""


class RetentionSection(_Section, frozen=True):
    """How long this node keeps old blocks' transactions and receipts. Headers and the state are always kept."""

    days: Annotated[int, Meta(ge=0, le=36_500)] = 0
    """Archive blocks that are older than this many days, up to six hours late. 0 means no age limit. Set it to stop the
    stores from growing without bound.
    """
    mib_max: Annotated[int, Meta(ge=0, le=2**31 - 1)] = 0
    """Archive the oldest blocks while transactions and receipts take more than this many MiB. 0 means no size limit."""
    archives: str = "archives"
    """Directory for archives, absolute or relative to the home. If empty, old blocks are dropped without an archive, so
    leave it empty only if other members keep them.
    """
    thin: Literal["auto", "always", "never"] = "auto"
    """Whether to also pack the headers of archived blocks, and drop the commit certificates that no proof needs.
    Release 0.2.0 cannot open this node's ledger store afterwards, so `auto` waits for protocol version 3.
    """


class ReleaseSection(_Section, frozen=True):
    """Settings for how this validator takes part in generating the threshold key, which records are encrypted to."""

    begin: Literal["auto", "manual"] = "auto"
    """`auto` starts distributed key generation for the first threshold key once this node is linked to its peers.
    `manual` waits for 'p2pledger chain threshold-key create'; use it if the consortium stores no records yet. With
    either value, a validator reshares an existing key when that is needed, and joins any ceremony that another starts.
    """


class ObserversSection(_Section, frozen=True):
    """Observers are nodes that follow the chain without voting. This section serves them, or makes this node one."""

    listen: str = ""
    """The host:port on which this node serves observers, such as 0.0.0.0:7426. If empty, it serves none."""
    advertise: str = ""
    """The host:port at which observers reach `listen`. Set it on an observer so that its sources, when full, can refer
    other observers here. If empty, nobody is referred here.
    """
    places: Annotated[int, Meta(ge=1, le=256)] = 8
    """How many observers this node serves at once. Further observers are referred to the ones being served. Raise it if
    you have bandwidth to spare.
    """
    admitted: dict[str, str] = msgspec.field(default_factory=dict)
    """The observers that this member allows to follow the chain. Each key is a name of your choice; each value is the
    observer's node key in hexadecimal, which 'p2pledger node init-observer' prints.
    """
    sources: dict[str, str] = msgspec.field(default_factory=dict)
    """The nodes to follow. Setting this makes the node an observer. Each key is a member name, or an organisation or
    node id in hexadecimal; each value is the host:port of that node's `observers.listen`.
    """


class VaultSection(_Section, frozen=True):
    """The vault, which stores encrypted records, and its service ('p2pledger vault serve'), a separate process."""

    store: str = ""
    """Where the encrypted records are stored. Set it to s3://BUCKET/PREFIX to use object storage. If empty, they are in
    the directory `vault` in the home.
    """
    s3_endpoint: str = ""
    """The URL of an S3-compatible store, such as https://s3.example.org. Leave it empty for Amazon S3."""
    s3_region: str = "us-east-1"
    """The region of the S3 bucket, which is used to sign requests."""
    listen: str = "127.0.0.1:7423"
    """The host:port on which the vault service listens. Open it to readers' gateways and to the custodians that keep
    replicas with you.
    """
    ops_listen: str = "127.0.0.1:7424"
    """The host:port of the vault service's health checks and metrics. It must be a loopback address unless
    `ops.allow_remote` is set.
    """
    replicas: dict[str, str] = msgspec.field(default_factory=dict)
    """The members that keep replicas of this organisation's encrypted records. Each key is a member name, or an
    organisation or node id in hexadecimal; each value is the host:port of that member's vault service, or "" for the
    address that it has published. The published address is also tried if the listed one fails.
    """
    own_node: str = ""
    """Set only in a folder from 'vault add-machine', which has no node: the host:port of the client port of this
    member's node, and after a comma that of its standby. It needs `store.url` and a bucket.
    """
    nodes: dict[str, str] = msgspec.field(default_factory=dict)
    """Other members' nodes, which the vault service asks while this home's node is down or behind. Each key is a member
    name or id; each value is the host:port of its client port, and the published address is tried if that fails. f + 1
    of them must agree, so list at least that many.
    """
    stand_ins: dict[str, str] = msgspec.field(default_factory=dict)
    """The failover replicas: entries of `replicas`, repeated here, that also serve this organisation's readers while
    its own service is down. To do so they receive its manifests and consent cards, but they cannot decrypt any record.
    """
    copies: Annotated[int, Meta(ge=0, le=50)] = 0
    """How many durable copies, including this organisation's own, must exist before a record counts as stored. 0 means
    two if there are replicas and one if not, except that the vault service goes on filing while no replica answers, and
    sends the copies later. Set 2 or more to refuse such writes instead.
    """
    own_keys: bool = False
    """Whether this organisation's own gateways get record keys from its vault service instead of the validators. That
    is faster, but such reads have no release receipts. 'node init' switches it on for a new member, with the file
    `own-keys`.
    """
    auto_erase: bool = False
    """Whether the vault service carries out and certifies decided erasures by itself, in this organisation's vault and
    backups and in its copies for others. 'node init' switches it on for a new member, with the file `auto-erase`.
    """
    sessions_max: Annotated[int, Meta(ge=4, le=65_536)] = 64
    """How many connections the vault service accepts at once. Readers may use three quarters of them, and so may
    your gateways together. Raise it if readers are refused at busy times, or to run more gateways.
    """
    gateways: dict[str, str] = msgspec.field(default_factory=dict)
    """This organisation's own gateways, which may make any request. Each key is a name of your choice; each value is
    the gateway's account key in hexadecimal.
    """
    partners: dict[str, str] = msgspec.field(default_factory=dict)
    """Other organisations' gateways, which may ask what their readers are allowed to read. Each key is a name of your
    choice; each value is the gateway's account key in hexadecimal.
    """
    staff: str = "staff.csv"
    """The staff list, a CSV file, absolute or relative to the home. The people in it are registered on the chain when
    they sign in at a gateway.
    """
    identifiers: str = ""
    """The identifier systems, separated by commas, by which consoles and the gateway find a patient's charts at other
    hospitals, and by which `partners` find them in the vault. A gateway in front of a FHIR server finds an open chart
    by any identifier that a partner sends. Name only systems that give each person a number of their own, such as a
    national one. Empty: none.
    """

    @property
    def shared_systems(self) -> tuple[str, ...]:
        """The systems in `identifiers`."""
        return tuple(self.identifiers.replace(",", " ").split())


class AdtSection(_Section, frozen=True):
    """The receiver of the hospital's HL7 v2 ADT feed. It runs in the vault service if there is a section `[hospital]`,
    and otherwise as 'p2pledger adt serve'.
    """

    listen: str = "127.0.0.1:2575"
    """The host:port for MLLP connections. An address other than loopback needs `client_ca` or `senders`."""
    systems: dict[str, str] = msgspec.field(default_factory=dict)
    """Which identifiers name a patient. Each key is an assigning authority, by name or OID; each value is the system of
    the same identifiers on your FHIR server. For identifier types other than MR, PI and PT, write `AUTHORITY^TYPE`.
    """
    senders: str = ""
    """The IP addresses or networks that may connect, separated by commas. Empty: any."""
    certificate: str = ""
    """A PEM file with the TLS certificate and its key, absolute or relative to the home. Empty: no TLS."""
    client_ca: str = ""
    """A PEM file with the authorities that issue the senders' TLS certificates. Empty: senders need no certificate."""
    charset: str = "UNICODE UTF-8"
    """The character set of messages that declare none in MSH-18, by its HL7 name, such as `8859/1`."""
    processing_id: Literal["P", "T", "D"] = "P"
    """The value that MSH-11 must have: production, training or debugging. It keeps test patients out of production."""
    links_merge: bool = True
    """Whether an A24 (link) merges two patients. Otherwise they go to the desk's review list."""
    message_kib_max: Annotated[int, Meta(ge=16, le=65_536)] = 8_192
    """The size limit for one message. Raise it if your messages embed large documents."""


class Config(_Section, frozen=True):
    """All settings of one member."""

    node: NodeSection = NodeSection()
    p2p: P2PSection = P2PSection()
    signer: SignerSection = SignerSection()
    client: ClientSection = ClientSection()
    ops: OpsSection = OpsSection()
    verify: VerifySection = VerifySection()
    mempool: MempoolSection = MempoolSection()
    retention: RetentionSection = RetentionSection()
    release: ReleaseSection = ReleaseSection()
    observers: ObserversSection = ObserversSection()
    vault: VaultSection = VaultSection()
    adt: AdtSection = AdtSection()
    store: StoreSection = StoreSection()
    hospital: HospitalSection = HospitalSection()
    gateway: dict[str, Any] = msgspec.field(default_factory=dict)
    """The FHIR gateway: any of the [gateway's settings](gateway-settings.md), from which `member setup` writes its
    gateway.toml. It needs `base`, and `overlay.upstream` or `mode = "vault"`. Paths are relative to its folder.
    """
    portal: PortalSection = PortalSection()
    staff: StaffSection = StaffSection()
    notices: NoticesSection = NoticesSection()
    scim: ScimSection = ScimSection()
    backup: BackupSection = BackupSection()
    partners: dict[str, PartnerSection] = msgspec.field(default_factory=dict)
    roles: dict[str, Any] = msgspec.field(default_factory=dict)
    """[Limits](../hospital/gateway.md#4-declare-your-programs) for people, with a table for each role."""
    services: dict[str, Any] = msgspec.field(default_factory=dict)
    """The same limits for programs that sign in by themselves, with a table for each subject."""
    outgoing: OutgoingSection = OutgoingSection()

    @property
    def is_hospital(self) -> bool:
        """Whether the settings describe all services. Earlier releases had to be told each one apart."""
        return self.hospital != HospitalSection()

    @property
    def has_staff_readers(self) -> bool:
        """Whether the organisation's own staff read through its vault service."""
        return bool(self.vault.gateways or self.staff.base)

    @property
    def service_files(self) -> list[str]:
        """The files besides the staff list that the home's services need, as the settings name them."""
        names = [self.store.password_file, self.adt.certificate, self.adt.client_ca, self.scim.certificate]
        names += [self.staff.client_secret, self.staff.font, *self.staff.names, self.notices.authorities]
        return [name for name in dict.fromkeys(names) if name]

    def flat(self) -> dict[str, Any]:
        """Return every setting by its dotted name."""
        sections = msgspec.to_builtins(self).items()
        return {f"{section}.{key}": value for section, values in sections for key, value in values.items()}

    @property
    def p2p_listen(self) -> Address:
        return Address.parse(self.p2p.listen)

    @property
    def signer_at(self) -> Address | None:
        """The address of the remote signer, or None if the node signs its own votes."""
        return _any_socket(self.signer.at) if self.signer.at else None

    @property
    def signer_listen(self) -> Address | None:
        """The address on which a signer that runs in this home listens, if one is set."""
        return _any_socket(self.signer.listen) if self.signer.listen else None

    @property
    def client_listen(self) -> Address:
        return Address.parse(self.client.listen)

    @property
    def ops_listen(self) -> Address:
        return Address.parse(self.ops.listen)

    @property
    def vault_listen(self) -> Address:
        return Address.parse(self.vault.listen)

    @property
    def vault_ops_listen(self) -> Address:
        return Address.parse(self.vault.ops_listen)

    @property
    def own_node(self) -> list[Address]:
        """The addresses of the member's node if it runs in another home, and otherwise nothing."""
        return [Address.parse(one) for one in self.vault.own_node.replace(",", " ").split()]

    @property
    def vault_replicas(self) -> dict[str, Address]:
        """The addresses of the vault replicas, keyed by the member name or id in the settings.

        `Home.vault_replicas` resolves the keys to node ids. A member that is listed without an address has `UNLISTED`.
        """
        return {name: Address.parse(address) if address else UNLISTED for name, address in self.vault.replicas.items()}

    @property
    def vault_copies(self) -> int:
        """How many durable copies must exist before a record counts as stored."""
        return self.vault.copies or min(2, 1 + len(self.vault.replicas))

    @property
    def p2p_peers(self) -> dict[str, Address]:
        """The peers' addresses, keyed by the member name or id in the settings.

        `Home.peers` resolves the keys to node ids.
        """
        return {name: Address.parse(address) for name, address in self.p2p.peers.items()}

    @property
    def observer_sources(self) -> dict[str, Address]:
        """The addresses of the nodes that this observer follows, keyed by the member name or id in the settings.

        `Home.sources` resolves the keys to node ids.
        """
        return {name: Address.parse(address) for name, address in self.observers.sources.items()}

    @property
    def comparable(self) -> dict[str, str]:
        """The settings that are worth comparing between members, by dotted name. No addresses or paths."""
        return {f"{section}.{key}": str(getattr(getattr(self, section), key)) for section, key in _COMPARABLE}

    def verify_threads(self, processors: int) -> int:
        """Return the number of signature verification threads for a machine with this many CPUs."""
        return max(1, processors - 1) if self.verify.threads < 0 else self.verify.threads


def _any_socket(text: str) -> Address:
    """Parse an address as `Address.parse` does, but also accept a Unix socket (`unix:/path`)."""
    return Address(text, 0) if re.fullmatch("unix:/.+", text) else Address.parse(text)


_COMPARABLE = (
    ("node", "map_gib"),
    *(("p2p", key) for key in ("queue_bytes_max", "bytes_per_s_max", "messages_per_s_max", "idle_s_max")),
    *(("client", key) for key in ("connections_max", "requests_max", "pending_bytes_max")),
    ("mempool", "transactions_max"),
    ("mempool", "bytes_max"),
    ("release", "begin"),
)

_TABLES = tuple(one.name for one in msgspec.structs.fields(Config) if get_origin(one.type) is dict)
"""The sections without fixed keys. A variable such as P2PLEDGER_GATEWAY__JSON holds the whole of one, as JSON."""
_SECTIONS: dict[str, type[msgspec.Struct]] = {
    one.name: one.type for one in msgspec.structs.fields(Config) if one.name not in _TABLES
}


def load_config(path: Path, environ: Mapping[str, str], flags: Mapping[str, Any] | None = None) -> Config:
    """Load the settings from the file, the environment and `flags`. Raises ConfigError.

    A missing file means defaults. `flags` maps `section.key` to a value, or to None if the flag was not given.
    """
    settings = _read(path)
    _convert(settings, str(path))  # so that a mistake in the file is blamed on the file
    for variable, value in _environment(environ).items():
        section, key, parsed = value
        settings[section] = parsed if section in _TABLES else settings.get(section, {}) | {key: parsed}
        _convert(settings, variable)
    for dotted, given in (flags or {}).items():
        if given is not None:
            section, key = dotted.split(".")
            _field_type(section, key, f"flag for {dotted}")
            settings.setdefault(section, {})[key] = given
            _convert(settings, f"flag for {dotted}")
    defaults = _vault_defaults(path.with_name(VAULT_DEFAULTS))
    config = _convert(settings | {"vault": defaults | settings.get("vault", {})}, str(path))
    _check_addresses(config)
    _check_own_node(config)
    _check_required(config, settings)
    config.store.check()
    return config


def _vault_defaults(path: Path) -> dict[str, Any]:
    defaults = _read(path)
    _convert({"vault": defaults}, str(path))
    return {"auto_erase": exists(path.with_name(AUTO_ERASE)), "own_keys": exists(path.with_name(OWN_KEYS))} | defaults


def _read(path: Path) -> dict[str, Any]:
    try:
        with path.open("rb") as file:
            data = file.read(CONFIG_BYTES_MAX + 1)
    except FileNotFoundError:
        return {}
    except OSError as error:
        raise ConfigError(f"{path} cannot be read: {error.strerror}") from error
    if len(data) > CONFIG_BYTES_MAX:
        raise ConfigError(f"{path} is longer than {CONFIG_BYTES_MAX} bytes")
    return read_toml(data, str(path))


def read_toml(data: bytes, source: str) -> dict[str, Any]:
    """Parse a TOML file without validating its keys. Raises ConfigError."""
    try:
        return tomllib.loads(text_of(data, source, CONFIG_BYTES_MAX))
    except InvalidInput as error:
        raise ConfigError(str(error)) from error
    except (ValueError, RecursionError) as error:
        raise ConfigError(f"{source} is not TOML: {error}") from error


def _environment(environ: Mapping[str, str]) -> dict[str, tuple[str, str, Any]]:
    """Read the settings in environment variables. Any of ours with a double underscore must be a known setting."""
    found = {}
    for variable in sorted(environ):
        if variable.startswith(ENV_PREFIX) and "__" in variable:
            section, _, key = variable.removeprefix(ENV_PREFIX).lower().partition("__")
            kind = _field_type(section, key, variable)
            found[variable] = (section, key, _parse(variable, environ[variable], kind))
    return found


def _field_type(section: str, key: str, source: str) -> Any:
    if section in _TABLES:
        if key != "json":
            raise ConfigError(f"{source}: give all of [{section}] as JSON in {ENV_PREFIX}{section.upper()}__JSON")
        return object
    if section not in _SECTIONS:
        raise ConfigError(f"{source}: {section!r} is not a known section; the sections are {', '.join(_SECTIONS)}")
    fields = {field.name: field.type for field in msgspec.structs.fields(_SECTIONS[section])}
    if key not in fields:
        raise ConfigError(f"{source}: {section}.{key} is not a known setting; this section has {', '.join(fields)}")
    return fields[key]


def _parse(variable: str, text: str, kind: Any) -> Any:
    if kind in (object, OutgoingSection | None) or get_origin(kind) is tuple:
        try:
            return json.loads(text)
        except (ValueError, RecursionError) as error:
            raise ConfigError(f'{variable} is not JSON, such as ["a", "b"] for a list: {error}') from error
    if get_origin(kind) is dict:  # name=host:port,name=host:port
        rest = text.strip().removesuffix(",")
        if rest and not re.fullmatch(f"{_PLACE.pattern}(?:,{_PLACE.pattern})*", rest):
            raise ConfigError(f"{variable}={text!r} is not a comma-separated list of name=host:port")
        return {name.strip(): value.strip() for name, value in re.findall(f"{_PLACE.pattern}(?:,|$)", rest)}
    try:
        return msgspec.convert(text, kind, strict=False)
    except msgspec.ValidationError as error:
        raise ConfigError(f"{variable}={text!r}: {error}") from error


def _convert(settings: dict[str, Any], source: str) -> Config:
    try:
        return msgspec.convert(settings, Config)
    except msgspec.ValidationError as error:
        raise ConfigError(f"{source}: {_explain(str(error), settings)}") from error


def _explain(message: str, settings: dict[str, Any]) -> str:
    """Rewrite msgspec's error message so that it starts with the setting's dotted name and value."""
    rule, _, where = message.partition(" - at `$")
    path = [part for part in re.split(r"[.`]", where) if part]
    unknown = re.fullmatch(r"Object contains unknown field `(.*)`", rule)
    if unknown:
        return f"{'.'.join([*path, unknown[1]])} is not a known setting"
    if path[-1:] == ["]"] and "got `object`" in rule:  # TOML reads a key with dots, such as an OID, as nested tables.
        return f"{where.strip('.`').partition('[')[0]}: {rule}. A key with dots in it needs quotation marks"
    if path[:1] == ["store"] and path[1:] in ([], ["url"]):  # A misplaced URL may hold a password.
        return f"{'.'.join(path)}: {rule}"
    value: Any = settings
    for part in path:
        if not isinstance(value, dict) or part not in value:
            return f"{'.'.join(path)}: {rule}"
        value = value[part]
    return f"{'.'.join(path)} = {value!r}: {rule}"


_DIALED = (
    "p2p.peers.",
    "p2p.advertise",
    "client.advertise",
    "vault.replicas.",
    "vault.own_node",
    "vault.nodes.",
    "signer.at",
    "observers.sources.",
    "observers.advertise",
)


def _check_required(config: Config, sections: Mapping[str, Any]) -> None:
    """Refuse a section that would switch nothing on, because a setting is missing."""
    values = config.flat()
    for section in (one for one in REQUIRED if one in sections):
        for name in REQUIRED[section]:
            if not (values.get(name) and isinstance(values[name], str)):
                raise ConfigError(f"[{section}] needs {name}; set it, or remove the section")
    if isinstance(store := config.gateway.get("store"), dict):
        StoreSection(url=str(store.get("url", ""))).check()


def _check_own_node(config: Config) -> None:
    if config.vault.own_node and not 1 <= len(config.own_node) <= 2:
        raise ConfigError("vault.own_node needs one host:port, or two if the member has a standby node")
    if config.vault.own_node and not (config.store.url and config.vault.store):
        raise ConfigError(
            "with vault.own_node this folder is one of several machines, which must share their database and their "
            "records: set store.url and vault.store as in the node's home"
        )


def _check_addresses(config: Config) -> None:
    own_node = config.vault.own_node.replace(",", " ").split()
    named = {
        "p2p.listen": config.p2p.listen,
        "client.listen": config.client.listen,
        "ops.listen": config.ops.listen,
        "adt.listen": config.adt.listen,
        **{f"{name}.listen": getattr(config, name).listen for name in ("portal", "staff", "notices", "scim")},
        **{f"partners.{name}.vault": one.vault for name, one in config.partners.items() if one.vault},
        "portal.ops_listen": config.portal.ops_listen,
        "vault.listen": config.vault.listen,
        "vault.ops_listen": config.vault.ops_listen,
        **{f"vault.own_node[{place}]": one for place, one in enumerate(own_node)},
        **{f"vault.nodes.{name}": address for name, address in config.vault.nodes.items()},
        **{f"vault.replicas.{name}": address for name, address in config.vault.replicas.items() if address},
        **{f"p2p.peers.{name}": address for name, address in config.p2p.peers.items()},
        **{f"observers.sources.{name}": address for name, address in config.observers.sources.items()},
    }
    signers = {"signer.at": config.signer.at, "signer.listen": config.signer.listen}
    optional = {
        "p2p.advertise": config.p2p.advertise,
        "client.advertise": config.client.advertise,
        "observers.listen": config.observers.listen,
        "observers.advertise": config.observers.advertise,
        **signers,
    }
    named |= {path: text for path, text in optional.items() if text}
    for path, text in named.items():
        try:
            address = _any_socket(text) if path in signers else Address.parse(text)
        except ConfigError as error:
            raise ConfigError(f"{path}: {error}") from error
        if path.startswith(_DIALED) and address.port == 0 and not address.host.startswith("unix:"):
            raise ConfigError(f"{path} = {text!r}: port 0 cannot be dialled; give the real port")
    for path in ("ops.listen", "vault.ops_listen", "portal.ops_listen"):
        if not config.ops.allow_remote:
            _check_loopback(path, named[path])
    if config.vault.copies > 1 + len(config.vault.replicas):
        raise ConfigError(
            f"vault.copies = {config.vault.copies}: with {len(config.vault.replicas)} replicas there are at most "
            f"{1 + len(config.vault.replicas)} copies; lower it or add to vault.replicas"
        )


def _check_loopback(path: str, text: str) -> None:
    if not Address.parse(text).is_loopback:
        raise ConfigError(
            f"{path} = {text!r}: the ops port has no authentication, so it must be a loopback address; let a local "
            "agent fetch the metrics, or protect the port with a firewall and set ops.allow_remote"
        )
