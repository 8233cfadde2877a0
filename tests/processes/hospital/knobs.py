"""List every setting and flag of a hospital's services from the code, and make up another value for each.

Every address in a made-up value is one of the test's own.
"""

from collections.abc import Iterator
from dataclasses import dataclass

import click
import msgspec
from msgspec import inspect as shapes

from p2pledger.cli.main import root
from p2pledger.custodian.staff.list_rules import StaffRules
from p2pledger.gateway.config import GatewayConfig
from p2pledger.home.config import Config

FILES = {"config": Config, "gateway": GatewayConfig, "staff": StaffRules}
_NO_CHARTS = ("api", "medicine", "vitals", "wallet")
_COMPANIONS = {"aws": {"credentials": "missing"}, "google": {"key": "missing"}}
"""Without a file, these libraries would look for credentials on the network."""
_URLS = (
    "base",
    "url",
    "endpoint",
    "proxy",
    "portal",
    "gateway",
    "pages",
    "address",
    "notices",
    "origins",
    "subscriptions",
)
_TEXTS = {
    **{name: f"other-{name}" for name in ("data", "archives", "gateway_folder", "portal_folder", "to", "keys")},
    "staff": "./staff.csv",
    **dict.fromkeys(("member", "welcome"), "City Hospital"),
    **dict.fromkeys(("partners", "admitted"), "ab" * 32),
    **dict.fromkeys(("schema", "region"), "other"),
    "missing_searches": "Flag",
    "host": "localhost",
    "subject_claim": "name",
    "charset": "8859/2",
    "senders": "127.0.0.1",
    "sender": "other@example.org",
    "types": "Observation",
    "directory_writes": "Practitioner",
    "instance": "other",
    "overrides": "tokens.subject_claim=name",
}
"""Values that pass validation where an address would not, by the last part of the name."""


@dataclass(frozen=True)
class Setting:
    file: str
    path: tuple[str, ...]

    def __str__(self):
        return f"{self.file}:{'.'.join(self.path)}"


@dataclass(frozen=True)
class Flag:
    command: str
    option: click.Option

    def __str__(self):
        return f"{self.command}:{self.option.opts[0]}"


def all_knobs() -> list[Setting | Flag]:
    settings = [Setting(file, path) for file, kind in FILES.items() for path in _paths(shapes.type_info(kind))]
    return [*settings, *_flags(root, ())]


def _plain(shape):
    is_union = isinstance(shape, shapes.UnionType)
    return next(one for one in shape.types if not isinstance(one, shapes.NoneType)) if is_union else shape


def _paths(shape) -> Iterator[tuple[str, ...]]:
    shape = _plain(shape)
    if isinstance(shape, shapes.StructType):
        yield from ((one.encode_name, *rest) for one in shape.fields for rest in _paths(one.type))
    elif isinstance(shape, shapes.DictType) and isinstance(shape.value_type, shapes.StructType):
        yield from (("nurse", *rest) for rest in _paths(shape.value_type))
    else:
        yield ()


def _flags(command, words) -> Iterator[Flag]:
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in sorted({*command.list_commands(context)} - {*_NO_CHARTS}):
            yield from _flags(command.get_command(context, name), (*words, name))
    elif words[-1] in ("serve", "start"):
        yield from (Flag(" ".join(words), one) for one in command.params if isinstance(one, click.Option))


@dataclass(frozen=True)
class Values:
    spare: str
    """A reserved HOST:PORT, which also serves as any other text."""
    file: str

    def changed(self, setting: Setting, table: dict) -> dict:
        """Return a file's contents with another value for one setting."""
        return self._within(shapes.type_info(FILES[setting.file]), setting.path, table, "")

    def _within(self, shape, path, value, name):
        shape = _plain(shape)
        if not path:
            other = self._other(shape, name, value)
            assert other != value, f"{name} has no other value"
            return other
        table, key = {**_COMPANIONS.get(name, {}), **(value if isinstance(value, dict) else {})}, path[0]
        if isinstance(shape, shapes.DictType):
            return table | {key: self._within(shape.value_type, path[1:], table.get(key), key)}
        field = next(one for one in shape.fields if one.encode_name == key)
        needed = {
            one.encode_name: self._other(one.type, one.name, None) for one in shape.fields if one.required and not value
        }
        default = None if field.default is msgspec.NODEFAULT else field.default
        return needed | table | {key: self._within(field.type, path[1:], table.get(key, default), key)}

    def _other(self, shape, name, value):
        match shape:
            case shapes.StructType():
                return {}
            case shapes.BoolType():
                return not value
            case shapes.LiteralType():
                return next(one for one in shape.values if one != value)
            case shapes.IntType() | shapes.FloatType():
                more = max((value or 0) + 1, shape.ge or 0)
                return value - 1 if shape.le is not None and more > shape.le else more
            case shapes.StrType():
                return self.text(name, value)
            case shapes.VarTupleType() | shapes.FrozenSetType():
                return [*(value or ()), self._other(shape.item_type, name, next(iter(value or ()), None))]
            case shapes.DictType(value_type=shapes.AnyType()):
                return value | {"log_level": "debug"} if value else {"nurse": {"months": 12}}
            case shapes.DictType():
                return {
                    key: self._other(shape.value_type, name, one) for key, one in (value or {"other": None}).items()
                }
        raise TypeError(f"say here how to change {name}, which is a {shape}")

    def text(self, name, value):
        """Return another text. An address gets another spelling, so that it still works."""
        if name in _TEXTS:
            return _TEXTS[name]
        if "127.0.0.1" in (value or ""):
            return value.replace("127.0.0.1", "localhost")
        if name in ("office", "offices", "stand_in", "vaults"):
            return f"{self.spare}=City Hospital"
        return f"http://{self.spare}" if name.endswith(_URLS) else self.spare

    def words(self, flag: Flag, present: str | None) -> list[str]:
        """Return a flag with a value that differs from the present one."""
        option = flag.option
        if option.is_flag:
            return [option.opts[0]]
        if isinstance(option.type, click.Choice):
            return [option.opts[0], next(one for one in option.type.choices if one != option.default)]
        if isinstance(option.type, click.types.IntParamType):
            return [option.opts[0], self.spare.partition(":")[2]]
        return [option.opts[0], self.file if isinstance(option.type, click.Path) else self.text(option.name, present)]
