"""The source map in docs/architecture.md shows the packages that exist."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
PACKAGE = ROOT / "p2pledger"
ROW = re.compile(r"^( {6,10})(\w+/|\w+\.py) +(\S.*)$", re.MULTILINE)


def rows():
    """Return the description of each path in the map, relative to the package."""
    unwrapped = re.sub(r"\n {20,}", " ", section("Source map"))
    found, parent = {}, ""
    for indent, name, description in ROW.findall(unwrapped):
        if len(indent) == 10:
            found[parent + name] = description
        else:
            found[parent := name] = description
    return found


def packages_in(folder):
    return {f"{path.parent.relative_to(PACKAGE).as_posix()}/" for path in folder.glob("*/__init__.py")}


def test_the_map_has_every_top_level_package_and_module():
    modules = {path.name for path in PACKAGE.glob("[!_]*.py")}
    assert (packages_in(PACKAGE) | modules) - rows().keys() == set()


def test_a_package_that_the_map_expands_is_shown_whole():
    mapped = rows().keys()
    expanded = {path.partition("/")[0] for path in mapped if path.count("/") == 2}
    assert "gateway" in expanded
    assert {path for parent in expanded for path in packages_in(PACKAGE / parent)} - mapped == set()


def test_every_folder_and_module_that_the_map_names_exists():
    for path, description in rows().items():
        assert (PACKAGE / path).exists(), path
        for name in re.findall(r"(?:\w+/)+(?!\w)|[\w/]+\.py", description):
            assert (PACKAGE / path / name).exists() or (PACKAGE / name).exists(), f"{name} in the row of {path}"


def section(title):
    return (ROOT / "docs/architecture.md").read_text().partition(f"## {title}\n")[2].partition("\n## ")[0]


def test_the_figure_has_every_top_level_package():
    figure = section("The packages").partition("```mermaid")[2]
    assert {f"{name}/" for name in re.findall(r"(?:<br>|· )(\w+)", figure)} == packages_in(PACKAGE)


def test_the_files_of_the_typical_changes_exist():
    paths = re.findall(r"`(\w+/[\w/.]*)`", section("Five typical changes"))
    assert len(paths) > 20
    assert [path for path in paths if not ((PACKAGE / path).exists() or (ROOT / path).exists())] == []


def test_the_unit_tests_have_a_folder_for_each_package():
    folders = {f"{path.parent.name}/" for path in (ROOT / "tests/unit").glob("*/__init__.py")}
    assert folders == packages_in(PACKAGE) | {"bench/"}
