"""The node daemon: its home directory, settings, client port, monitoring, and the tasks that drive the engine."""
