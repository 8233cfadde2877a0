"""Generate the TypeScript in src/core/wire from the Python records: `python -m web.generate_wire`.

Each record becomes an interface and a function `decodeName`, built from the combinators of src/core/decoding.ts. The
decoders check what a TypeScript type can say, and fixed byte lengths. Other limits are left to the code that uses them.
A record that the browser sends becomes a function `encodeName`, which puts named fields in their order.
"""

import re
from collections.abc import Sequence
from pathlib import Path
from pkgutil import resolve_name
from typing import NamedTuple

import msgspec.inspect as schema

from p2pledger.gateway.r4 import SHARED_TYPES
from p2pledger.primitives.codec import ByLength

FOLDER = Path(__file__).parent / "src" / "core" / "wire"

MODULES = {
    "chain": (
        "chain.genesis:SignedGenesis",
        "network.epoch_api:PassagesReply",
        "health.wire.bulk_read_api:ValuesReply",
        "network.ledger_api:Challenge",
        "network.ledger_api:Failure",
        "network.ledger_api:AccountReply",
        "network.ledger_api:OrganisationsReply",
        "network.ledger_api:ReceiptReply",
        "health.wire.api:LogReply",
        "health.wire.held_lines_api:HeldLinesReply",
        "records.wire.wire:Failed",
    ),
    "state": (
        "health.parameters:HealthParameters",
        "health.identity.directory:Organisation",
        "health.identity.directory:Identity",
        "health.identity.directory:KeyOwner",
        "health.identity.guardian_state:Guardianship",
        "health.identity.guardian_state:PatientRecovery",
        "health.enrolment.status:PatientStatus",
        "health.enrolment.status:HistoryEntry",
        "health.enrolment.claims:IssuedCode",
        "health.enrolment.desk_recovery:DeskRecovery",
        "health.consent.contracts:Consent",
        "health.consent.contracts:ConsentTotals",
        "health.consent.restrictions:ConsentDetail",
        "health.consent.proxies:Proxy",
        "health.consent.proxy_rules:ProxyRules",
        "health.deployed.catalogue:Deployment",
        "health.access.log:LogHead",
        "health.access.log:LogLine",
        "health.access.policy_notes:PolicyVerdict",
        "health.access.break_glass:EmergencyAccess",
        "health.key_release.release_log:ReleaseLine",
        "health.records.erasure:Erasure",
        "health.threshold_key.contracts:ActiveKey",
    ),
    "privacy": (
        "records.wire.wire:Done",
        "records.wire.privacy_wire:ExplainedReply",
        "records.wire.custodian_wire:SlipsReply",
        "records.wire.portal_wire:SignedName",
        "records.wire.portal_wire:SpareKeysReply",
    ),
    "records": (
        "health.records.batches:RecordedBatch",
        "portal.record_copies:CopiedBatch",
        "records.manifest:Manifest",
        "records.manifest:_Sealed",
        "health.threshold.capsule:Capsule",
        "health.threshold.long_term:ReleasedShare",
        "records.wire.patient_wire:OwnReply",
    ),
    "vault": (
        "records.wire.details_wire:DetailsReply",
        "records.wire.effects_wire:EffectsReply",
        "records.wire.effects_wire:PreviewReply",
        "records.wire.effects_wire:VisitsReply",
        "records.wire.effects_wire:EssentialsReply",
        "records.wire.effects_wire:RecordHandlesReply",
        "records.wire.privacy_wire:ScopeReply",
    ),
    "gaps": ("records.wire.details_wire:GapsReply",),
    "recovery": ("health.wire.api:GuardiansReply", "health.wire.api:SharesReply"),
    "summary": ("records.wire.summary_wire:PrioritiesReply", "records.wire.summary_wire:RecordOrigin"),
    "rights": (
        "records.wire.rights_wire:Correction",
        "records.wire.rights_wire:CorrectionsReply",
        "service.http.portal_wire:PortalAnswer",
    ),
    "access": ("health.access.contracts:Access",),
    "readers": (
        "records.wire.portal_wire:ReaderNotesReply",
        "records.wire.portal_wire:StaffSearchReply",
        "health.identity.credentials:Credential",
    ),
    "wallet": ("records.wire.wallet_wire:WalletCopyReply",),
    "carers": (
        "health.wire.patient_api:AppointmentsReply",
        "health.wire.patient_api:ConsentStateReply",
        "records.wire.proxy_wire:ProxyReadReply",
        "records.wire.proxy_wire:DuplicatesReply",
        "records.wire.wire:RecordsReply",
    ),
    "contracts": (
        "chain.transaction:Body",
        "chain.transaction:Envelope",
        "health.deployed.calls:ContractCall",
        "health.deployed.calls:ContractEmitted",
        "health.deployed.changes:ContractChanged",
        "health.wire.contract_api:RowsReply",
        "health.wire.contract_api:TrialReply",
        "health.wire.feed_api:FeedReply",
        "network.ledger_api:CurrentReply",
        "network.ledger_api:NonceUseReply",
        "network.status_api:StatusReply",
    ),
}
"""The records of each generated module. Those that they contain are added, to the first module that needs them.

A browser loads a module as a whole, so the modules are cut by when a screen needs them.
"""

ENCODERS = {
    "operations": (
        "health.access.break_glass:BtgReview",
        "health.consent.blocks:ReaderBlock",
        "health.consent.contracts:ConsentGrant ConsentRevoke",
        "health.consent.proxies:ProxyGrant ProxyRevoke",
        "health.consent.proxy_limits:ProxyLimit",
        "health.enrolment.claims:PatientClaim",
        "health.enrolment.desk_recovery:DeskRecoverySet PatientReclaim",
        "health.enrolment.merges:PatientSeparate",
        "health.identity.directory:IdentityRegister KeyRotate",
        "health.identity.guardian_state:RecoveryVeto RecoveryFinalize",
        "health.policies.conditions:ConsentGrantIf",
    ),
    "log-requests": (
        "records.wire.custodian_wire:KeepCard ListSlips",
        "records.wire.details_wire:ListDetails",
        "records.wire.portal_wire:KeepReaderNote ExchangeSpareKeys",
        "records.wire.privacy_wire:ExplainLines ExplainShown Complain KeepErasureLetter",
        "records.wire.wallet_wire:KeepWalletCopy FetchWalletCopy",
    ),
    "requests": (
        "health.consent.restrictions:Restrict PermissionGrant DefaultRestore",
        "health.records.integrity:IntegrityAlert",
        "health.identity.guardian_state:GuardianSet RecoveryStart Freeze Unfreeze",
        "health.records.erasure:EraseRequest",
        "records.wire.details_wire:ListGaps",
        "records.wire.discovery_wire:KeepEmergencyNote",
        "records.wire.effects_wire:DescribeEffects PreviewEffects NameVisits NameEssentials NameRecords",
        "records.wire.patient_wire:FetchOwn FetchOwnPart",
        "records.wire.portal_wire:ListReaderNotes ReaderNote SearchStaff",
        "records.wire.privacy_wire:GetScope",
        "records.wire.proxy_wire:DraftProxyRead ListNotesAsProxy ListDuplicatesAsProxy",
        "records.wire.rights_wire:PatientNote DisputedRecord CorrectionRequest",
        "records.wire.rights_wire:AddNote RequestCorrection ListCorrections",
        "records.wire.summary_wire:ListPriorities RecordWindow",
        "records.wire.wire:FetchRecords",
    ),
    "contract-requests": (
        "health.deployed.calls:ContractCall",
        "health.wire.bulk_read_api:GetValues",
        "health.wire.contract_api:GetRows FollowContract TryCall",
        "network.epoch_api:GetPassages",
        "health.wire.feed_api:Subscribe",
        "network.ledger_api:Submit AwaitReceipt GetAccount GetCurrent GetNonceUse",
        "network.status_api:GetStatus",
    ),
}
"""The records that the browser sends, by generated module. The access log needs only the first two modules."""

_NOTE = "// Written by `python -m web.generate_wire` from the Python records. Do not edit.\n"
UNREAD = {"ErasedEntry", "HandleName", "HolderCertificate", "OpenVote", "PolicyException"}
UNREAD |= {"Equivocation", "ValidatorStatus"}
"""Contained records whose fields no screen reads. They stay undecoded values, which keeps the scripts small."""
CONSTANTS_MAX = 16
"""A longer list of strings is a code system, such as HL7's purposes of use, and is decoded as any string."""
_PLAIN_TYPES: dict[type, str] = {
    schema.BoolType: "boolean",
    schema.BytesType: "Bytes",
    schema.IntType: "number",
    schema.NoneType: "null",
    schema.StrType: "string",
}
_EMPTY_VALUES = {"None": "null", "()": "[]", "False": "false"}


class Expression(NamedTuple):
    """A Python type in TypeScript."""

    type: str
    decoder: str


class Module:
    """The source of one generated module, as it is collected."""

    def __init__(self, name: str, homes: dict[str, tuple[str, object]]) -> None:
        self._name = name
        self._homes = homes
        """The module and the Python type of each TypeScript name, shared by all modules."""
        self._imports: dict[str, set[str]] = {}
        self._declarations: list[str] = []

    def add(self, path: str) -> None:
        """Declare the record or the union of records at `module:Name`."""
        kind = resolve_name(f"p2pledger.{path}")
        expression = self._expression(info := schema.type_info(kind))
        if not isinstance(info, schema.StructType):
            name = path.partition(":")[2]
            self._declarations.append(
                f"/** `p2pledger.{path.replace(':', '.')}` */\nexport type {name} = {expression.type}\n"
                f"export const decode{name} = {expression.decoder}\n"
            )

    def source(self) -> str:
        """Return the text of the module's file."""
        imports = [
            f"import {{ {', '.join(sorted(names))} }} from '{path}'\n" for path, names in sorted(self._imports.items())
        ]
        return "\n".join([_NOTE, "".join(imports), *self._declarations])

    def _use(self, name: str, path: str = "../decoding") -> str:
        self._imports.setdefault(path, set()).add(name)
        return name.removeprefix("type ")

    def _call(self, combinator: str, parts: list[Expression]) -> str:
        return f"{self._use(combinator)}({', '.join(part.decoder for part in parts)})"

    def _expression(self, info: schema.Type) -> Expression:
        match info:
            case schema.BoolType():
                return Expression("boolean", self._use("boolean"))
            case schema.IntType():
                return Expression("number", self._use("integer"))
            case schema.StrType():
                return Expression("string", self._use("text", "../rows"))
            case schema.BytesType():
                return Expression(self._use("type Bytes", "../bytes"), self._bytes_decoder(info))
            case schema.LiteralType():
                return self._constants(info.values)
            case schema.EnumType():
                return self._constants([one.value for one in info.cls])
            case schema.VarTupleType():
                item = self._expression(info.item_type)
                return Expression(f"Array<{item.type}>", self._call("list", [item]))
            case schema.TupleType():
                items = [self._expression(one) for one in info.item_types]
                return Expression(f"[{', '.join(item.type for item in items)}]", self._call("tuple", items))
            case schema.UnionType():
                return self._union(info)
            case schema.StructType() if info.cls.__name__ not in UNREAD:
                return self._record(info)
            case schema.StructType() | schema.CustomType(cls=ByLength()):
                return Expression(self._use("type Row", "../rows"), self._use("row", "../rows"))
        raise TypeError(f"no TypeScript decoder for {info}: add one to {Path(__file__).name}")

    def _constants(self, values: Sequence[object]) -> Expression:
        if len(values) > CONSTANTS_MAX and all(isinstance(value, str) for value in values):
            return self._expression(schema.StrType())
        written = [repr(value) for value in values]
        return Expression(" | ".join(written), f"{self._use('oneOf')}({', '.join(written)})")

    def _bytes_decoder(self, info: schema.BytesType) -> str:
        if info.min_length is None or info.min_length != info.max_length:
            return self._use("bytes", "../rows")
        length = info.min_length
        return self._use(f"bytes{length}") if length in (16, 32) else f"{self._use('fixedBytes')}({length})"

    def _union(self, info: schema.UnionType) -> Expression:
        members = [self._expression(one) for one in info.types if not isinstance(one, schema.NoneType)]
        either = members[0]
        if len(members) > 1:  # TypeScript refuses this for anything but tagged records.
            either = Expression(" | ".join(one.type for one in members), self._call("union", members))
        return Expression(f"{either.type} | null", self._call("nullable", [either])) if info.includes_none else either

    def _record(self, info: schema.StructType) -> Expression:
        name = info.cls.__name__.lstrip("_")
        if name not in self._homes:
            self._homes[name] = (self._name, info.cls)
            self._declare(name, info)
        home, kind = self._homes[name]
        if kind is not info.cls:
            raise TypeError(f"{kind} and {info.cls} would have the same name in TypeScript")
        if home != self._name:
            self._use(f"type {name}", f"./{home}")
            self._use(f"decode{name}", f"./{home}")
        return Expression(name, f"decode{name}")

    def _declare(self, name: str, info: schema.StructType) -> None:
        fields = {_camel_case(field.name): self._expression(field.type) for field in info.fields}
        types = "".join(f"  {field}: {one.type}\n" for field, one in fields.items())
        decoders = "".join(f"  {field}: {one.decoder},\n" for field, one in fields.items())
        if info.tag is None:
            start = f"{self._use('record')}<{name}>("
        else:
            types, start = f"  tag: {info.tag!r}\n{types}", f"{self._use('tagged')}<{name}>({info.tag!r}, "
        self._declarations.append(
            f"/** `{info.cls.__module__}.{info.cls.__name__}` */\nexport interface {name} {{\n{types}}}\n"
            f"export const decode{name} = {start}{{\n{decoders}}})\n"
        )


def _sent_type(info: schema.Type) -> str:
    """Return the type of an encoder's field. A record inside it has been encoded already."""
    match info:
        case schema.LiteralType() if len(info.values) <= CONSTANTS_MAX:
            return " | ".join(map(repr, info.values))
        case schema.LiteralType():
            return "string"
        case schema.VarTupleType():
            return f"ReadonlyArray<{_sent_type(info.item_type)}>"
        case schema.UnionType():
            return " | ".join(dict.fromkeys(map(_sent_type, info.types)))
    return _PLAIN_TYPES.get(type(info), "Value")


def _encoder(path: str) -> str:
    """Return the function that encodes the record at `module:Name`. A field that is empty by default is optional."""
    info = schema.type_info(resolve_name(f"p2pledger.{path}"))
    assert isinstance(info, schema.StructType)
    types, values = "", [] if info.tag is None else [repr(info.tag)]
    for field in info.fields:
        name, default = _camel_case(field.name), _EMPTY_VALUES.get(repr(field.default))
        types += f"  {name}{'?' if default else ''}: {_sent_type(field.type)}\n"
        values.append(f"fields.{name} ?? {default}" if default else f"fields.{name}")
    return (
        f"/** `p2pledger.{path.replace(':', '.')}` */\n"
        f"export const encode{info.cls.__name__} = (fields: {{\n{types}}}): Value[] => [{', '.join(values)}]\n"
    )


def _encoders(lines: Sequence[str]) -> str:
    """Return the source of a module of encoders, for lines of the form `module:Name Name`."""
    paths = [f"{module}:{name}" for module, names in (line.split(":") for line in lines) for name in names.split()]
    imports = "import type { Bytes } from '../bytes'\nimport type { Value } from '../codec'\n"
    return "\n".join([_NOTE, imports, *map(_encoder, paths)])


def _shared_types() -> str:
    names = "".join(f"  {one!r},\n" for one in sorted(SHARED_TYPES))
    return f"{_NOTE}\n/** `p2pledger.gateway.r4.SHARED_TYPES` */\nexport const SHARED_TYPES = [\n{names}]\n"


def _camel_case(name: str) -> str:
    return re.sub(r"_(\w)", lambda found: found[1].upper(), name)


def render() -> dict[str, str]:
    """Return the source of each generated file, by its name."""
    homes: dict[str, tuple[str, object]] = {}
    files = {"shared-types.ts": _shared_types()}
    for name, paths in MODULES.items():
        module = Module(name, homes)
        for path in paths:
            module.add(path)
        files[f"{name}.ts"] = module.source()
    return files | {f"{name}.ts": _encoders(lines) for name, lines in ENCODERS.items()}


if __name__ == "__main__":
    for stale in FOLDER.glob("*.ts"):
        stale.unlink()
    for file, source in render().items():
        (FOLDER / file).write_text(source, encoding="utf-8")
