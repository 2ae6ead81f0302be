"""The link layer: a TCP proxy between a node and its helpers, which names requests and disturbs one when asked.

    redirection   leads the node's connections to the proxy, without changing what the node sees
    connection    carries the bytes of one connection, and carries out a disturbance
    protocols     names requests, and reads from a reply whether its request took effect
    names         has the forms of those names, which the harness reads too
    points        counts the requests, and holds one for the harness

The proxy holds bytes or ends connections, which a network may do at any moment. So a wrong name costs coverage, but
cannot cause a false alarm. The only bytes that it ever invents are those of an HTTP response with the status 500.
"""
