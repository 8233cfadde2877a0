"""`p2pledger.client` hands out what programs need, and its docstring's program is one."""

import ast
import textwrap

import pytest

import p2pledger.client


@pytest.mark.parametrize("name", sorted({*p2pledger.client.__all__} - {"Founding"}))
def test_each_name_is_there_under_its_own_name(name):
    assert getattr(p2pledger.client, name).__name__ == name


def test_the_released_name_of_the_verified_genesis_is_still_exported():
    assert "Founding" in p2pledger.client.__all__
    with pytest.deprecated_call() as caught:
        assert p2pledger.client.Founding is p2pledger.client.VerifiedGenesis
    assert caught[0].filename == __file__


def test_the_program_imports_what_is_there():
    text = p2pledger.client.__doc__.split("\n\n", 2)[2].rpartition("\n\n")[0]
    program = ast.parse(textwrap.dedent(text))
    (names,) = [node.names for node in program.body if isinstance(node, ast.ImportFrom) and "p2p" in node.module]
    assert {name.name for name in names} <= set(p2pledger.client.__all__)
    assert len([line for line in text.splitlines() if line.strip()]) <= 15


def test_any_other_name_is_an_error():
    with pytest.raises(ImportError):
        from p2pledger.client import Nothing  # noqa: F401
