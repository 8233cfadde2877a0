"""Clinical trials: commit to a study's design, data and analyses on the chain, and verify its report against them."""
