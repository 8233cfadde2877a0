"""Serve a hospital's label tables and role limits to its gateways, and compare them with a gateway's own copies."""

from collections.abc import Iterator
from dataclasses import dataclass, replace

from p2pledger.custodian.ingest.label_files import LabelFiles
from p2pledger.custodian.ingest.labelling import LabellingPolicy, label_names, label_path
from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.two_machines.operator_files import read_file
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import InvalidInput, Unavailable
from p2pledger.records.wire.rules_wire import (
    PART_BYTES,
    GetLabelFile,
    LabelFilePart,
    RulesAnswer,
    RulesReply,
    RulesRequest,
)
from p2pledger.service.role_limits import RoleLimitTable, stored_role_limits

_DEFAULT = LabellingPolicy()
_SETTINGS = ("is_wide", "restricts_unexamined", "unclassified_percent_max")


def answer_rules(tables: Tables, labels: LabelFiles, request: RulesRequest) -> RulesAnswer:
    """Answer one of the hospital's own gateways. Blocks, and raises StoreError or Unavailable."""
    if isinstance(request, GetLabelFile):
        try:
            return LabelFilePart(_part(labels, request))
        except (OSError, InvalidInput) as error:
            raise Unavailable(f"a label file cannot be read: {error}") from error
    limits = stored_role_limits(tables).dump()
    try:
        versions = labels.files.in_force()
        listed = (labels.files.own() if versions is None else versions).items()
    except (OSError, InvalidInput) as error:
        return RulesReply(limits, problem=str(error))
    return RulesReply(limits, tuple(sorted((name, one.digest) for name, one in listed if one.digest)))


def _part(labels: LabelFiles, request: GetLabelFile) -> bytes:
    """Return a part of a file, or nothing if it has gone. The gateway checks the hash of the whole."""
    if (contents := labels.files.read()) is not None:
        return contents.get(request.name, b"")[request.offset : request.offset + PART_BYTES]
    if request.name not in label_names(labels.folder):
        return b""
    with label_path(labels.folder, request.name).open("rb") as file:
        file.seek(min(request.offset, file.seek(0, 2)))
        return file.read(PART_BYTES)


@dataclass(frozen=True, slots=True)
class Rules:
    """The label tables and role limits of a home, or those in a gateway's own files."""

    labels: LabellingPolicy
    limits: RoleLimitTable
    program: bytes | None = None
    """The SHA-256 of the labelling program, which is never sent to another machine."""

    @staticmethod
    def of(labels: LabellingPolicy, limits: RoleLimitTable) -> "Rules":
        """Describe the rules on this machine. Raises InvalidInput."""
        return Rules(labels, limits, None if labels.program is None else sha256(read_file(labels.program) or b""))

    def differences(self, home: "Rules") -> Iterator[str]:
        """Name what this gateway has otherwise than the home. If the home has no rules of a kind, these are no copy."""
        if replace(home.labels, is_narrow=False).names != _DEFAULT.names or home.program is not None:
            theirs = {one.name for one in home.labels.tables}
            yield from (f"the label table {one.name}" for one in self.labels.tables if one.name not in theirs)
            values = ([getattr(one, name) for one in (self.labels, home.labels, _DEFAULT)] for name in _SETTINGS)
            if any(ours not in others for ours, *others in values):
                yield "labels/settings.toml"
            if self.program != home.program:
                yield "the program labels/ask, which must be installed in both places"
        if stated := home.limits.by_setting():
            yield from (f"[{name}]" for name, one in self.limits.by_setting().items() if stated.get(name) != one)


def combined_labels(own: LabellingPolicy, home: LabellingPolicy) -> LabellingPolicy:
    """Return a gateway's policy: its own tables and settings, and then the home's."""
    if home == _DEFAULT:
        return own
    theirs, percent = {one.name for one in home.tables}, own.unclassified_percent_max
    return LabellingPolicy(
        (*(one for one in own.tables if one.name not in theirs), *home.tables),
        own.program,
        own.is_wide or home.is_wide,
        own.restricts_unexamined or home.restricts_unexamined,
        home.unclassified_percent_max if percent == _DEFAULT.unclassified_percent_max else percent,
        (*own.waiting_tags, *home.waiting_tags),
        (own.is_narrow or home.is_narrow)
        and not any(x.is_wide or x.stated_inheritance == "standard" for x in (own, home)),
        own.stated_inheritance or home.stated_inheritance,
    )
