"""Judge histories of transactions by isolation levels. Start reading at `decide`.

history -> table -> dependencies -> graph of a level -> order -> search, if writes are unordered -> replay
                 -> flawed reads                     -> cycle -> proof
"""
