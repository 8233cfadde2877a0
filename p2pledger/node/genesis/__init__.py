"""Found a consortium: member cards, the signed genesis, and the profiles to start from."""
