"""What a hospital keeps beside the chain's consents and proxies: cards, proposals and explanations."""
