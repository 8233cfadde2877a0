"""What tests in several folders share: servers, sample data, reference implementations and the tiers."""
