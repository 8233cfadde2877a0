"""A member's home directory: its settings, layout and key files, and how files are read and written safely."""
