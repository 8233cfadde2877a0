"""Compare config.toml with the record of what names people, before a restart makes a service refuse it."""

from contextlib import suppress

from p2pledger.custodian.naming.naming import STAFF_SERVER, check_gateway, gateway_name, with_adt_systems, with_sign_in
from p2pledger.custodian.naming.record import TABLE, Naming
from p2pledger.custodian.service.database import Tables, custodian_of, office_location, open_tables
from p2pledger.home.home import Home
from p2pledger.hospital import derived
from p2pledger.primitives.errors import ConfigError, StoreError
from p2pledger.records.wire.naming_wire import CheckNaming, SignIn


def require_same_naming(home: Home) -> None:
    """Raise ConfigError if the settings would give known people new identities. Nothing is recorded."""
    config = home.config
    if home.organisation_keys is None or not (config.is_hospital or config.adt.systems):
        return
    with suppress(StoreError):  # Each service checks again when it starts.
        if (tables := _recorded(home)) is None:
            return
        sign_in = SignIn(config.hospital.issuer, config.hospital.subject_claim)
        with tables.reading() as rows:
            with_adt_systems(rows, Naming.load(rows), config.adt.systems)
            if config.staff.base:
                with_sign_in(rows, Naming.load(rows), STAFF_SERVER, sign_in)
        if derived.own_gateway(home) is not None:
            _check_gateway(home, tables, sign_in)


def _recorded(home: Home) -> Tables | None:
    with suppress(ConfigError):  # The database is not set up yet, or is about to be moved.
        if office_location(home).exists() and (tables := open_tables(home, custodian_of(home))).get(TABLE, b""):
            return tables
    return None


def _check_gateway(home: Home, tables: Tables, sign_in: SignIn) -> None:
    from p2pledger.gateway.config import validate_config  # It needs the gateway's libraries.
    from p2pledger.hospital.folders import gateway_key

    config = validate_config(derived.gateway_settings(home), "[gateway]")
    request = CheckNaming(sign_in, config.people, config.upstream, is_dry_run=True)
    if refusal := check_gateway(tables, gateway_name(gateway_key(home)), request).refusal:
        raise ConfigError(refusal)
