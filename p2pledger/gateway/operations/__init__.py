"""Assemble the result of each kind of request from one or more sources, and pass it to the gate."""
