"""Write the health application's state changes by the names of their tables, for the built-in workloads' reports."""

from p2pledger.health import state_keys
from p2pledger.sim.notation import Notation

_TABLES = {
    prefix: name.lower().replace("_", " ")
    for name, prefix in vars(state_keys).items()
    if name.isupper() and isinstance(prefix, bytes)
}


class HealthNotation(Notation):
    """Names the rows that an operation wrote. Their encoded values would tell a reader nothing."""

    def change(self, key: bytes, before: bytes | None, after: bytes | None) -> str | None:
        if key[:1] not in _TABLES:
            return super().change(key, before, after)
        verb = "deleted" if after is None else "added" if before is None else "changed"
        return f"it {verb} a row of the table '{_TABLES[key[:1]]}'" + (f", for 0x{key[1:9].hex()}…" if key[1:] else "")
