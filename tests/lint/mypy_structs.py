"""A mypy plugin that refuses the functions of `dataclasses` on a msgspec Struct, such as a Value or a Record.

mypy takes a Struct for a dataclass, but these functions raise a TypeError on it.
"""

from collections.abc import Callable

from mypy.plugin import FunctionContext, Plugin
from mypy.types import Instance, Type, TypeVarType, UnionType, get_proper_type

FUNCTIONS = {f"dataclasses.{name}" for name in ("asdict", "astuple", "fields", "replace")}


class StructsPlugin(Plugin):
    def get_function_hook(self, fullname: str) -> Callable[[FunctionContext], Type] | None:
        return _check if fullname in FUNCTIONS else None


def _check(call: FunctionContext) -> Type:
    if call.arg_types and any(map(_may_be_struct, call.arg_types[0])):
        call.api.fail("A Struct is not a dataclass; use the function of msgspec.structs", call.context)
    return call.default_return_type


def _may_be_struct(kind: Type) -> bool:
    match get_proper_type(kind):
        case Instance() as instance:
            return instance.type.has_base("msgspec.Struct")
        case UnionType() as union:
            return any(map(_may_be_struct, union.items))
        case TypeVarType() as variable:
            return _may_be_struct(variable.upper_bound)
    return False


def plugin(_version: str) -> type[Plugin]:
    return StructsPlugin
