"""The five properties. Three are checked on each answer, and two compare answers with each other."""
