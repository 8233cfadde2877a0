"""The building blocks of every other package: ids, errors, limits, encoding, hashing and signatures."""
