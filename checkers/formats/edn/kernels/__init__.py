"""The kernels that read the regular parts of Jepsen's formats. The general parsers read the rest."""
