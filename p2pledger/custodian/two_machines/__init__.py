"""Run a hospital's services on two or more machines that share one database."""
