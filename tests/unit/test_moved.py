"""The import paths of earlier releases keep working, and warn with the new path."""

import importlib
import pkgutil
import subprocess
import sys
import warnings

import pytest

from p2pledger.health import registry
from p2pledger.health.records import batches
from p2pledger.moved_paths import MODULES, NAMES
from p2pledger.wallet.keyring import Wallet


def module(path):
    return importlib.import_module(f"p2pledger.{path}")


def star_import(path):
    names = {}
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)
        exec(f"from p2pledger.{path} import *", names)
    return names


def test_every_old_module_gives_all_that_its_new_module_defines():
    for old, homes in MODULES.items():
        names = star_import(old)
        for home in homes[:1]:
            defined = vars(module(home))
            for name in defined.get("__all__", defined):
                value = defined[name]
                is_module = f"{old}.{name}" in (home, *MODULES)  # A module has taken the name.
                is_public = not name.startswith("_") and not is_module
                if is_public and getattr(value, "__module__", "") == f"p2pledger.{home}":
                    assert names[name] is value, f"{old}.{name}"


def test_every_renamed_name_is_forwarded_under_each_released_path_of_its_module():
    for old, new in NAMES.items():
        where, _, name = old.rpartition(".")
        target = pkgutil.resolve_name(f"p2pledger.{new}")
        for path in [path for path, homes in MODULES.items() if homes[:1] == (where,)] or [where]:
            with pytest.deprecated_call(match=f"p2pledger.{path}.{name} is now p2pledger.{new}"):
                assert getattr(module(path), name) is target


def test_a_module_of_a_moved_package_is_imported_by_its_old_path():
    with pytest.deprecated_call(match="p2pledger.client.wallet.keyring.Wallet is now p2pledger.wallet.keyring.Wallet"):
        from p2pledger.client.wallet import keyring

        assert keyring.Wallet is Wallet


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
