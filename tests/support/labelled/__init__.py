"""Charts whose records are labelled as sensitive or ordinary, to measure how often the product's labels are wrong.

The charts are synthetic and model-labelled: a language model wrote and labelled them, and no clinician has checked
them. The model also wrote the product's terms, so real charts will have more errors. Codes may not be the real ones.

The terms were corrected against `tuning.txt`. `held_out.txt` was written without a look at them.
Never correct a term or a table against `held_out.txt`: move its charts to `tuning.txt` first, and write new ones.
"""
