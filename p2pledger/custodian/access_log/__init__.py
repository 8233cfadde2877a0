"""What a hospital keeps beside the chain's access log: who saw which records, and who searched for whom."""
