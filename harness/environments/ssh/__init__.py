"""The environment `ssh`, whose nodes run on existing machines."""
