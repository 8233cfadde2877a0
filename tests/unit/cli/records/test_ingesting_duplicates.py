"""`record ingest` keeps a correction under the restrictions of a duplicate that only the database knows of."""

import pytest

from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows
from p2pledger.custodian.patients.reviews import Review
from p2pledger.custodian.service.database import custodian_of, open_tables
from p2pledger.health.protocol_versions import four
from p2pledger.primitives.ids import Bytes16
from tests.support.client.town import run, town_in
from tests.unit.cli.records.test_ingesting import admit, ingest, result

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def town(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch, town_in(tmp_path_factory.mktemp("town"), patch, four.RULES) as made:
        yield made


@pytest.mark.parametrize("link", ["unconfirmed merge", "review", "none", "not on the chain"])
def test_a_corrected_date_stays_in_the_period_that_a_duplicate_hides(town, link):
    (other, earlier), (pid, hers) = admit(town, "Neu", "1990-01-01"), admit(town, "Neu", "1990-01-01")
    stored = result(reference=f"Patient/{hers['id']}") | {"effectiveDateTime": "2019-03-04"}
    ingest(town, [hers, stored], "--patient", pid)
    run("consent", "restrict", "--months=2019-01..2019-12", "--yes", *town.as_person(f"{earlier['id']}.wallet"))
    custodian, ours, theirs = custodian_of(town.homes[0]), Bytes16(bytes.fromhex(pid)), Bytes16(bytes.fromhex(other))
    with open_tables(town.homes[0], custodian).transaction() as rows:
        patients = EnrolmentRows(rows, custodian)
        if link == "unconfirmed merge":
            patients.merges.decide(ours, theirs, is_merged=True)
        elif link != "none":
            source = theirs if link == "review" else Bytes16(b"x" * 16)
            patients.reviews.add(Review(ours, source, "earlier number"), inherits=True)
    told = ingest(town, [stored | {"effectiveDateTime": "2024-05-06"}], "--patient", pid)
    assert ("1 corrected record stays" in told) == (link in ("unconfirmed merge", "review"))
