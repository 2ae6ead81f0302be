"""The `local` environment: processes of this machine, in private namespaces."""
