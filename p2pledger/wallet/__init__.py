"""People's keys: wallets, what their owners sign with them, and how a lost one is recovered."""
