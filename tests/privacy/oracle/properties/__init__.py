"""The properties. Most are checked on each answer, and two compare answers with each other."""
