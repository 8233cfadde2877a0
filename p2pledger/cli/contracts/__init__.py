"""Commands for the contracts, policies and templates that a consortium deploys."""
