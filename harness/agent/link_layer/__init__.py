"""The link layer: a TCP proxy between a node and its helpers, which names requests and can disturb a chosen request.

    redirection   leads the node's connections to the proxy, without changing what the node sees
    connection    carries the bytes of one connection, and carries out a disturbance
    protocols     names requests, and reads from a reply whether its request took effect
    names         defines the forms of the names, which code outside the agent reads too
    points        counts the requests, and makes a request wait until splitbrain has injected a fault

Each node has a proxy in its network namespace, but only in a run that may aim a fault at a request. If a proxy fails,
the run is unknown. The proxy has three properties:

- It invents no bytes. It only holds bytes back or ends connections, and TCP allows both at any moment. So a request
  that it misreads costs coverage, but cannot cause a false alarm. The only exception is the status 500 of `link:error`,
  which HTTP does not promise to be without effect. Other protocols get no such answer, because their errors do promise
  that.
- It frames nothing. A request is whatever the node sends after the helper has last spoken, and its first bytes give its
  name. So with pipelining or HTTP/2, the bytes that the proxy withholds may answer a different request from the request
  that it names.
- It accepts a connection only if the helper does, so a node sees a refusal or a timeout as it would without the proxy.
  Once connected, however, the proxy acknowledges the node's bytes and keepalive probes. During a partition, only the
  node's own timeouts therefore end a connection.
"""
