"""Present the access log to people: who read what and why, as tables, sentences and legally required reports."""
