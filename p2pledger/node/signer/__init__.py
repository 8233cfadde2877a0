"""The remote signer: it signs for several copies of one node, and never signs twice for the same slot."""
