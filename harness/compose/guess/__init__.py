"""Suggest the section `x-splitbrain` of a Compose file. Only `splitbrain init` and `splitbrain try` need this.

`init` guesses the `section` from the file alone (`roles`, `ports`, `exposed`). `try` starts the project, and completes
the section with what it can `observe` (`written`, `data_advice`). Both print a `draft`.
"""
