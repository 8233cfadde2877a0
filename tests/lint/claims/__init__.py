"""What the project claims (requirements, threats, safeguards), and which test shows each claim."""
