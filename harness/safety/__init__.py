"""Read untrusted files, escape untrusted text, and keep secrets out of what is published."""
