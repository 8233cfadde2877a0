"""Every small change of consensus/ and health/ should fail a test; `make mutation` counts those that do.

Changed are comparisons (to their boundary and to their negation), `and`, `or` and their operands, `not`, conditions,
filters, arithmetic, numbers, texts, booleans, `min` and `max`, `any` and `all`, the order of `sorted`, and codes of
refusals; statements, returned values and refusals are left out. Assertions, annotations, the limits in types (`Meta`),
constants outside of functions and the words of errors stay as they are.

An attack test switches a check off to show what it is good for (tests/support/attack.py). The mutant must withstand the
second half of the test, in which the check is on. Nothing is random: Hypothesis derives its examples from each test, so
the same mutants survive everywhere. One that takes ten seconds of processor time more than five times what its tests
take without it counts as killed, as does one that takes 2 GiB.

The files in survivors/ give, for each mutant that no test kills, one of these kinds and a reason:

    equivalent     no input tells it from the original
    unreachable    it differs only where another rule has been broken before
    cost           it only asks, checks or keeps more than it must; the answer is the same
    observability  it changes what is told to people, in no way that a rule promises
    elsewhere      tests that are not run here notice it, as simulation does

mutmut replaces each function by one that chooses among its mutants, and the attack tests, which compile a function
again from its source, then switch off nothing. cosmic-ray starts the tests anew for each mutant. This tool loads and
collects once, and forks for each mutant.

    python -m tests.defects.systematic.run consensus.tally           # one module
    python -m tests.defects.systematic.run --quick 0.5               # a first list, with some that slower tests kill
    python -m tests.defects.systematic.run --list                    # the names of all mutants

The consent evaluator, judged by its independent reference alone:

    CONSENT_CASES=4000 python -m tests.defects.systematic.run health.consent.evaluator \\
        --tests tests/unit/health/consent/test_evaluator.py::test_decide_agrees_with_the_reference
"""
