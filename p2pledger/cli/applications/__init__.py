"""Commands for clinical trials, vital signs and medicines."""
