"""The agent: a process that runs on each node's machine and injects faults there.

The agent starts and kills the node's process, filters and delays its packets, and observes both. It exchanges JSON
lines over stdin and stdout. It imports only the standard library and this package, which is copied unchanged into
containers and to SSH hosts.

Processes that the agent starts outlive it. Their pids are stored in files in the node's directory, so a new agent can
take over from a disconnected agent.
"""
