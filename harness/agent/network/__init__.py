"""The network of a node: packet filters and queues, and the probes that measure their effect.

Partitions and packet loss are iptables DROP rules (`rules`), which are confined to splitbrain's own chains (`chains`).
To delay or reorder packets, an NFQUEUE rule passes them to a process that holds them back (`nfqueue`, `shaping`).

netem, the usual Linux tool for delaying packets, is not used. It is a queueing discipline that is installed with `tc`,
so it affects everything that leaves a network device, including splitbrain's control traffic. It also replaces the
discipline that the machine already has. The NFQUEUE rule catches only packets from peers, and works in both containers
and private namespaces.
"""
