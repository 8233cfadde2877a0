"""A hospital on two machines, set up by the high-availability guide, whose machines and databases fail under load.

    python -m tests.processes.hospital.two_machines FOLDER [--mode vault] [--lose one]

It needs root, and leaves its logs in FOLDER. It runs in network, mount and process namespaces of its own, so it reaches
nothing outside, and nothing outlives it.
"""
