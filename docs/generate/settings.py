"""The references of node settings, gateway settings and genesis parameters, from the types that validate them."""

import json
from collections.abc import Iterator

import msgspec
from msgspec import inspect as shapes

from docs.generate import source
from docs.generate.markdown import one_line, paragraphs, table
from p2pledger.chain.genesis import EXTENDED_NAMES, ExtendedParameters
from p2pledger.gateway.config import GatewayConfig
from p2pledger.home.config import Config

_UNITS = "A name ends with its unit: `_ms` is milliseconds, `_s` seconds, `mib` MiB and `gib` GiB."


def node_page() -> list[str]:
    """Describe `config.toml`."""
    return [
        "# Node settings",
        "A node and its member's services read `config.toml` in the home directory. "
        "A flag overrides an environment variable, which overrides "
        "the file. The variable for `p2p.listen` is `P2PLEDGER_P2P__LISTEN`, and so on. A list is written as JSON, "
        "and so is a whole section without fixed keys, as in `P2PLEDGER_GATEWAY__JSON`. An unknown setting is an "
        f"error. {_UNITS}",
        "Settings affect only this node. What all nodes must agree on is in the "
        "[genesis parameters](genesis-parameters.md).",
        *_section(_shape(Config), ()),
    ]


def gateway_page() -> list[str]:
    """Describe `gateway.toml`."""
    return [
        "# Gateway settings",
        "The FHIR gateway reads `gateway.toml` in its folder, which `p2pledger member setup` writes from the "
        "section `[gateway]` of `config.toml`. There, `[overlay]` becomes `[gateway.overlay]`, and so on; `[tokens]` "
        "and `[ledger]` are derived. A file from `p2pledger gateway init` is edited directly. Paths are "
        f"relative to that folder. An unknown setting is an error. {_UNITS}",
        *_section(_shape(GatewayConfig), ()),
    ]


def genesis_page() -> list[str]:
    """Describe the parameters of a chain."""
    return [
        "# Genesis parameters",
        "The founders sign these values as part of the genesis, and no local setting overrides them. From protocol "
        "version 2 on, members can vote on new values with `p2pledger proposal parameters`. Names that end in `_ms` "
        "are milliseconds.",
        f"These need protocol version 3: {', '.join(f'`{name}`' for name in EXTENDED_NAMES)}.",
        *_section(_shape(ExtendedParameters), ()),
    ]


def _shape(kind: type) -> shapes.StructType:
    shape = shapes.type_info(kind)
    assert isinstance(shape, shapes.StructType)
    return shape


def _section(shape: shapes.StructType, path: tuple[str, ...]) -> Iterator[str]:
    """Yield the table of a section's own values, and then its subsections."""
    texts = {name: text for name, (_, text) in source.fields(shape.cls).items()}
    values = [field for field in shape.fields if _subsection(field.type) is None]
    for field in values:
        assert texts[field.name], f"{shape.cls.__name__}.{field.name} needs a docstring below it"
    rows = [[f"`{one.encode_name}`", _allowed(one.type), _default(one), one_line(texts[one.name])] for one in values]
    yield table(["Name", "Values", "Default", "Meaning"], rows)
    for field in shape.fields:
        if inner := _subsection(field.type):
            here = (*path, field.encode_name, *(["NAME"] if isinstance(field.type, shapes.DictType) else []))
            yield f"## `[{'.'.join(here)}]`"
            yield paragraphs(inner.cls.__doc__)
            yield paragraphs(texts[field.name])
            yield from _section(inner, here)


def _subsection(shape: shapes.Type) -> shapes.StructType | None:
    if isinstance(shape, shapes.UnionType):
        return next(filter(None, map(_subsection, shape.types)), None)
    if isinstance(shape, shapes.DictType):
        return _subsection(shape.value_type)
    return shape if isinstance(shape, shapes.StructType) else None


def _allowed(shape: shapes.Type) -> str:
    match shape:
        case shapes.LiteralType():
            return ", ".join(f"`{value}`" for value in shape.values)
        case shapes.IntType() | shapes.FloatType():
            lower = f"above {shape.gt:,}" if shape.gt is not None else f"from {shape.ge:,}"
            return lower + (f" to {shape.le:,}" if shape.le is not None else "")
        case shapes.VarTupleType():
            return f"list of {_allowed(shape.item_type)}"
        case shapes.DictType():
            return f"table of {_allowed(shape.value_type)}"
        case shapes.UnionType():
            return " or ".join(_allowed(one) for one in shape.types if not isinstance(one, shapes.NoneType))
        case shapes.AnyType():
            return "settings"
        case shapes.BoolType():
            return "`true`, `false`"
        case shapes.StrType():
            return "text"
    raise TypeError(f"the reference cannot describe {shape} yet")


def _default(field: shapes.Field) -> str:
    if field.required:
        return "required"
    value = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
    return "not set" if value is None else f"`{json.dumps(value)}`"
