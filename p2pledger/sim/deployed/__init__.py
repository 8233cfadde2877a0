"""The parts of `p2pledger.sim.contracts.ContractWorkload`: its programs, its people, its reports and its tally."""
