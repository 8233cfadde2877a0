"""Every record number has an id of its own, and most are their own id."""

from hypothesis import example, given
from hypothesis import strategies as st

from p2pledger.custodian.patients.patient_ids import patient_id, table_value
from p2pledger.gateway.people.enrolment import is_fhir_id


@given(st.text("12Fa./,|?%- Ü", min_size=1, max_size=8))
@example("number--12.2F7")
def test_an_id_leads_back_to_its_number(number):
    patient = patient_id(number)
    assert table_value(patient) == number
    assert is_fhir_id(patient) if {*number} & {*"/,|?"} or "number" in number else patient == number


def test_a_number_has_only_one_id():
    assert [table_value(one) for one in ("number--1.2f7", "number--17", "1.2F7")] == [
        "number--1.2f7",
        "number--17",
        "1.2F7",
    ]
