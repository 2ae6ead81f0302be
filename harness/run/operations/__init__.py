"""The clients' operations: which keys and data they use, and how they are executed. Start reading at `driver`.

`fail_fast` checks the history while it is still being recorded.
"""
