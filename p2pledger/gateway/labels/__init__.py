"""Work out the security labels of upstream records, and the handles by which consents name them."""
