"""Console support shared by all commands: argument parsing, output, and progress bars."""
