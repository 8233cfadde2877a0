"""The steps of the scenario. `scenario.py` says how to add one."""
