"""What `reproduce.sh` needs. Each bug report gets a copy of this folder, so it may use only the standard library."""
