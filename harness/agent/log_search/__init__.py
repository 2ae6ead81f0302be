"""Search the logs of a node for panics and for `System.fatal_log_patterns`: each byte once, while it is written.

    literals    the text without which a pattern cannot match, so that most lines need no regular expression
    excerpts    the search for panics and similar reports, which have several lines
    stream      the search of a stream of bytes, and its result
    files       the search of files that grow, and that their program may rotate, empty or delete
    journal     the search of the output of a systemd unit
    searcher    the process that searches the files of a real node

The result of a search says which bytes it has missed. Nothing is removed from a log before it has been searched.
"""
