"""A dry run reads as a transaction would, and changes nothing."""

from p2pledger.custodian.service.database import Tables
from p2pledger.wallet.keyring import Custodian


def change_and_read(rows):
    rows.put("kept", {b"a": b"changed", b"d": b""})
    rows.delete("kept", [b"b"])
    rows.delete("emptied", [b"a"])
    rows.put("new", {b"": b""})
    names = b"d", b"c", b"b", b"a"
    return [
        (sorted(rows.all(one)), rows.count(one), rows.has_any(one), rows.get(one, b"a"), rows.get_many(one, names))
        for one in ("kept", "emptied", "new", "unused")
    ]


def test_a_dry_run_reads_its_own_changes_while_somebody_else_has_the_write_lock(each_database, tmp_path):
    tables = Tables(tmp_path / "office.db", Custodian.of_box_seed(bytes(16), bytes(32)))
    tables.put("kept", before := dict.fromkeys((b"a", b"b", b"c"), b"old"))
    tables.put("emptied", {b"a": b""})
    with tables.transaction(), tables.dry_run() as rows:
        tried = change_and_read(rows)
    assert dict(tables.all("kept")) == before
    with tables.transaction() as rows:
        assert change_and_read(rows) == tried
