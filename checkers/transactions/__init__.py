"""Check histories of transactions against isolation levels. The entry point is `check.check_isolation`.

history -> table -> dependencies -> graph of a level -> order -> search, if writes are unordered -> replay
                 -> flawed reads                     -> cycle -> proof
"""
