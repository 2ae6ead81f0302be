"""Find out whether a cluster has recovered."""
