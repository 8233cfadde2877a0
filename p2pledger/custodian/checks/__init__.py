"""The checks that `p2pledger doctor` runs on its own member. `member.py` lists them."""
