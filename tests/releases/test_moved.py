"""The import paths of earlier releases keep working, and warn with the new path."""

import importlib
import pkgutil
import subprocess
import sys
import warnings
from importlib.resources import files
from pathlib import Path
from unittest import mock

import pytest

import p2pledger
from p2pledger.health import registry
from p2pledger.health.records import batches
from p2pledger.moved import homes_of, moved_paths
from p2pledger.wallet.keyring import Wallet

RELEASED = Path(__file__).with_name("released_modules.txt").read_text().split()
"""Every module path that release 0.4.0 or a later one could import. Never remove a line."""


@pytest.fixture(scope="module")
def old_modules():
    return {old: homes for old in (*RELEASED, *moved_paths().modules) if (homes := homes_of(old))}


def module(path):
    return importlib.import_module(f"p2pledger.{path}")


def star_import(path):
    names = {}
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)
        exec(f"from p2pledger.{path} import *", names)
    return names


@pytest.mark.slow
def test_every_released_module_path_imports():
    lost = []
    for path in RELEASED:
        try:
            for one in (path, *homes_of(path)):
                module(one)
        except ImportError as error:
            lost.append(f"{path}: {error}")
    assert len(RELEASED) > 2000
    assert lost == [], "add rows to moved_paths.toml"


def test_every_old_module_gives_all_that_its_new_module_defines(old_modules):
    for old, homes in old_modules.items():
        names = star_import(old)
        for home in homes[:1]:
            defined = vars(module(home))
            for name in defined.get("__all__", defined):
                value = defined[name]
                is_module = f"{old}.{name}" == home or f"{old}.{name}" in old_modules  # A module has taken the name.
                is_public = not name.startswith("_") and not is_module
                if is_public and getattr(value, "__module__", "") == f"p2pledger.{home}":
                    assert names[name] is value, f"{old}.{name}"


def test_every_renamed_name_is_forwarded_under_each_released_path_of_its_module(old_modules):
    for old, new in moved_paths().names.items():
        where, _, name = old.rpartition(".")
        target = pkgutil.resolve_name(f"p2pledger.{new}")
        for path in [path for path, homes in old_modules.items() if homes[:1] == [where]] or [where]:
            with pytest.deprecated_call(match=f"p2pledger.{path}.{name} is now p2pledger.{new}"):
                assert getattr(module(path), name) is target


def test_a_module_of_a_moved_package_is_imported_by_its_old_path():
    with pytest.deprecated_call(match="p2pledger.client.wallet.keyring.Wallet is now p2pledger.wallet.keyring.Wallet"):
        from p2pledger.client.wallet import keyring

        assert keyring.Wallet is Wallet


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_a_patch_at_an_old_path_takes_effect_and_is_undone():
    local_id, target = module("health.fhir.resources").local_id, "p2pledger.fhir.resources.without_version"
    with mock.patch(target, return_value="outer"):
        with mock.patch(target, return_value="inner"):
            assert local_id("Patient/7") == "inner"
        assert local_id("Patient/7") == "outer"
    assert local_id("Patient/7") == "7"


def test_an_old_package_lists_its_names_and_has_its_modules_as_attributes(monkeypatch):
    monkeypatch.delitem(sys.modules, "p2pledger.rules", raising=False)
    assert module("rules").two.__file__ == module("health.protocol_versions.two").__file__
    assert "have" in dir(module("rules"))


def test_a_moved_folder_without_an_init_file_is_forwarded():
    assert Path(module("store.sql.migrations.versions.format_1").__file__).is_file()


@pytest.mark.parametrize(("package", "name"), [("i18n", "common/en.json"), ("samples", "README.md")])
def test_data_files_are_found_beside_an_old_package(package, name):
    file = Path(module(package).__file__).parent / name
    assert pkgutil.get_data(f"p2pledger.{package}", name) == file.read_bytes()
    assert str(files(f"p2pledger.{package}") / name) == str(file)


def test_a_moved_package_keeps_its_data_files():
    assert files("p2pledger.client.wallet").joinpath("bip39_english.txt").read_text().startswith("abandon")


def test_the_samples_are_where_released_guides_find_them():
    folder = Path(p2pledger.__file__).parent / "samples" / "bundles"
    assert len(list(folder.glob("Patria_Schimmel_*.json"))) == 1
    assert files("p2pledger.samples") / "bundles" == folder


def test_the_folder_that_a_moved_package_left_behind_does_not_hide_it(tmp_path, monkeypatch):
    (tmp_path / "catalogue" / "__pycache__").mkdir(parents=True)
    monkeypatch.setattr(p2pledger, "__path__", [str(tmp_path), *p2pledger.__path__])
    monkeypatch.delitem(sys.modules, "p2pledger.catalogue", raising=False)
    with pytest.deprecated_call():
        assert module("catalogue").Language.__name__ == "Language"


def test_a_module_that_became_a_package_has_its_old_names_and_its_new_modules():
    from p2pledger.health.records import commitments

    with pytest.deprecated_call():
        from p2pledger.health.records import RecordBatch
    assert RecordBatch is batches.RecordBatch
    assert commitments.__name__ == "p2pledger.health.records.commitments"


def test_a_star_import_of_a_module_that_lost_a_name_gives_that_name_and_its_own():
    assert {"ValidatorStatus", "Request"} <= star_import("network.api").keys()


def test_names_of_one_module_may_have_gone_to_several():
    with pytest.deprecated_call() as caught:
        from p2pledger.health.operations import Operation, RecordBatch
    assert (Operation, RecordBatch) == (registry.Operation, batches.RecordBatch)
    assert {warning.filename for warning in caught} == {__file__}, "the warning names the line that has to change"


def test_a_moved_script_runs_under_its_old_path(tmp_path):
    old, new = (
        subprocess.run([sys.executable, "-m", path, tmp_path], capture_output=True, text=True, check=False)
        for path in ("p2pledger.client.records.standalone_verify", "p2pledger.records.standalone_verify")
    )
    assert new.returncode != 0, "an empty folder is not a valid export"
    assert (old.returncode, old.stdout, old.stderr) == (new.returncode, new.stdout, new.stderr)


def test_a_module_that_has_left_the_package_is_empty():
    with pytest.raises(AttributeError, match=r"p2pledger.sim.keys.* has no attribute 'Ward'"):
        module("sim.keys").Ward  # noqa: B018


def test_what_never_existed_is_not_found():
    with pytest.raises(ImportError, match="cannot import name 'Nothing'"):
        from p2pledger.health.operations import Nothing  # noqa: F401
    with pytest.raises(ModuleNotFoundError):
        module("health.nothing")
    with pytest.raises(ModuleNotFoundError):
        module("client.wallet.nothing")


def test_a_star_import_gives_the_old_names_of_a_module_that_lists_its_exports():
    names = star_import("client.ledger")
    assert (names["Standing"], names["Told"]) == (names["AccountRole"], names["UnprovenResult"])
