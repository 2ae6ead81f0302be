"""The programs that `reproduce.sh` needs. Each bug report gets a copy, so they may use only the standard library."""
