"""Look up staff and patients, and the consents that apply to each patient."""
