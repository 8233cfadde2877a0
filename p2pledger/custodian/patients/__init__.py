"""Who a hospital's patients are: identifiers, enrolment, the registration desk, merges and deaths."""
