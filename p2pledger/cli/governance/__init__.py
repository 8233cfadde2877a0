"""Commands that found and govern a consortium: genesis, members, proposals and upgrades."""
