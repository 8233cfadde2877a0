"""The access log for people: who read what and why, as tables, reports and the papers that laws ask for."""
