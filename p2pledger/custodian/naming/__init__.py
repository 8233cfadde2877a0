"""Record which settings name a hospital's patients and staff, and refuse or carry out a change of them."""
