"""Write the folders of gateway and portal from config.toml, and notice when they no longer agree with it.

Neither service may read the home, which has the organisation's keys. So each gets a generated settings file. Its first
line has a hash of the rest, by which we know that overwriting it loses nobody's edit.
"""

from collections.abc import Iterator, Mapping
from hashlib import sha256
from pathlib import Path
from typing import Any

import msgspec

from p2pledger.custodian.hospital_rules import Rules
from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.gateway import folder as gateway_files
from p2pledger.gateway.config import FILE, validate_config
from p2pledger.gateway.people.staff_keys import GATEWAY, StaffKeys, create_secret
from p2pledger.home.config import read_toml
from p2pledger.home.files import replace_file
from p2pledger.home.home import Home
from p2pledger.home.paths import exists, glob
from p2pledger.home.settings_editor import toml_text
from p2pledger.hospital import derived
from p2pledger.portal.options import PORTAL_FILE, PortalOptions
from p2pledger.primitives.errors import ConfigError, InvalidInput
from p2pledger.primitives.ids import AccountKey
from p2pledger.service import register
from p2pledger.service.role_limits import RoleLimitTable

_HEADER = "# Written by 'p2pledger member setup'. Do not edit: change config.toml, and run it again. "
_RUN_SETUP = "run 'p2pledger member setup', and restart the services"


def write_gateway_folder(home: Home) -> bool:
    """Create or update the gateway's folder. Return whether anything has changed. Raises ConfigError or OSError."""
    folder, settings = derived.gateway_folder(home), derived.gateway_settings(home)
    _require_no_edits(folder / FILE, settings)
    is_new = not exists(folder / gateway_files.STAFF)
    if is_new and (known := [name for name in home.config.vault.gateways if name.startswith("fhir")]):
        raise ConfigError(
            f"vault.gateways.{known[0]} shows that this hospital has a gateway, but {folder} lacks its "
            f"{gateway_files.STAFF}, and a new one would give all staff new identities. Mount, copy or restore that "
            "folder, or name it in hospital.gateway_folder. If it is lost for good, delete that line"
        )
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    has_changed = _copy_genesis(home, folder, 0o600)
    if is_new:
        create_secret(folder / gateway_files.STAFF)
    return _update(folder / FILE, _generated(settings), 0o600) or has_changed or is_new


def gateway_key(home: Home) -> AccountKey:
    """Return the key by which vault services know the home's gateway. Raises ConfigError."""
    keys = StaffKeys.load(derived.gateway_folder(home) / gateway_files.STAFF, home.card.organisation)
    return keys.of("", GATEWAY).account


def write_portal_folder(home: Home) -> bool:
    """Create or update the portal's folder. Everybody may read it, because the portal runs as another user."""
    folder, settings = derived.portal_folder(home), msgspec.to_builtins(derived.portal_options(home))
    _require_no_edits(folder / PORTAL_FILE, settings)
    if not exists(folder):
        folder.mkdir(parents=True)
        folder.chmod(0o755)
    has_changed = _copy_genesis(home, folder, 0o644)
    if exists(book := home.layout.address_book):  # With it, the portal can start while our node is down.
        _update(folder / book.name, book.read_bytes(), 0o644)
    return _update(folder / PORTAL_FILE, _generated(settings), 0o644) or has_changed


def remove_unused(home: Home) -> list[Path]:
    """Delete the generated settings of a service whose section is gone, so that its unit no longer starts it."""
    unused = [file for file, settings in _files(home) if settings is None and _is_generated(file)]
    for file in unused:
        for one in (file, *glob(file.parent, register.PATTERN)):
            one.unlink()
    return unused


def disagreements(home: Home) -> Iterator[tuple[str, str]]:
    """Yield a reason and a remedy for each folder here that disagrees with config.toml. Raises ConfigError."""
    for file, settings in _files(home):
        if not exists(file):  # The service may run on another machine. `doctor` tries it there.
            continue
        if settings is not None:
            if names := _differing(file, settings):
                yield f"{file} and config.toml differ in {names}", _RUN_SETUP if _is_generated(file) else _merge(file)
        elif _is_generated(file):
            yield f"{file} is left from a section that config.toml no longer has", _RUN_SETUP
        elif file.name == FILE and (facts := derived.shared_facts(home.config)):
            for name in derived.differences(facts, _effective(file, read_settings(file))):
                yield f"{name} in {file} differs from [hospital] in config.toml", "correct the one that is wrong"


def differing_rules(home: Home) -> Iterator[tuple[str, str]]:
    """Yield a reason and a remedy if the gateway's folder has other label tables or role limits than the home."""
    folder = derived.gateway_folder(home)
    if not exists(folder / FILE):
        return
    config = validate_config(read_settings(folder / FILE), str(folder / FILE))
    try:
        ours = Rules.of(LabellingPolicy.of_folder(home.layout.labels), RoleLimitTable.of_home(home.config))
        labels = LabellingPolicy.of_folder(folder / gateway_files.LABELS) if config.mode == "overlay" else ours.labels
        if names := ", ".join(Rules.of(labels, config.role_limits).differences(ours)):
            yield (
                f"{folder} and the home differ in {names}",
                "keep these rules in the home, where the gateway gets them",
            )
    except InvalidInput as error:
        raise ConfigError(str(error)) from error


def read_settings(file: Path) -> dict[str, Any]:
    """Parse a service's settings file. Raises ConfigError."""
    return read_toml(_read(file), str(file))


def read_portal_options(folder: Path) -> PortalOptions:
    """Load the options in the portal's folder. Raises ConfigError."""
    return _portal_options(read_settings(folder / PORTAL_FILE), folder / PORTAL_FILE)


def _portal_options(settings: Mapping[str, Any], file: Path) -> PortalOptions:
    try:
        return msgspec.convert(settings, PortalOptions)
    except msgspec.ValidationError as error:
        raise ConfigError(f"{file}: {error}; delete it, and {_RUN_SETUP}") from error


def _files(home: Home) -> Iterator[tuple[Path, dict[str, Any] | None]]:
    """Yield each settings file with what it should hold, or with None if its service is not switched on."""
    config = home.config
    yield derived.gateway_folder(home) / FILE, derived.gateway_settings(home) if config.gateway else None
    portal = msgspec.to_builtins(derived.portal_options(home)) if config.portal.base else None
    yield derived.portal_folder(home) / PORTAL_FILE, portal


def _effective(file: Path, settings: dict[str, Any]) -> dict[str, Any]:
    """Return settings in a form that does not depend on how they were written."""
    checked = validate_config(settings, str(file)) if file.name == FILE else _portal_options(settings, file)
    return dict(msgspec.json.decode(msgspec.json.encode(checked)))


def _differing(file: Path, settings: dict[str, Any]) -> str:
    wanted, found = _effective(file, settings), _effective(file, read_settings(file))
    return ", ".join(sorted({*derived.differences(wanted, found), *derived.differences(found, wanted)}))


def _require_no_edits(file: Path, settings: dict[str, Any]) -> None:
    if exists(file) and not _is_generated(file) and (names := _differing(file, settings)):
        raise ConfigError(f"{file} was edited by hand, and differs from config.toml in {names}; {_merge(file)}")


def _merge(file: Path) -> str:
    return f"put what you need of it under [{file.stem}] in config.toml, delete it, and {_RUN_SETUP}"


def _copy_genesis(home: Home, folder: Path, mode: int) -> bool:
    return _update(folder / gateway_files.GENESIS, home.layout.genesis.read_bytes(), mode)


def _generated(settings: Mapping[str, Any]) -> bytes:
    body = toml_text(settings).encode()
    return _first_line(body) + b"\n" + body


def _first_line(body: bytes) -> bytes:
    return (_HEADER + sha256(body).hexdigest()[:16]).encode()


def _is_generated(file: Path) -> bool:
    first, _, body = (_read(file) if exists(file) else b"").partition(b"\n")
    return first == _first_line(body)


def _read(file: Path) -> bytes:
    try:
        return file.read_bytes()
    except OSError as error:
        raise ConfigError(f"{file} cannot be read: {error.strerror}") from error


def _update(file: Path, data: bytes, mode: int) -> bool:
    has_changed = not exists(file) or file.read_bytes() != data
    if has_changed:
        replace_file(file, data)
    file.chmod(mode)
    return has_changed
