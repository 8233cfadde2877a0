"""Block execution: running transactions against the state, governance, and the interface to the application."""
