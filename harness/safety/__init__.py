"""Read untrusted files, escape untrusted text, and keep secrets out of what is published.

Secrets are hidden in the terminal, in results and in all reports. They stay in the raw files of a run, which are the
evidence: its logs, its history, and its nodes' files and data. An option holds one of the `references` in place of a
secret. `inventory` collects the secrets, `secrecy` judges each value, and `hiding` replaces them. Values of fewer than
four characters are never hidden.
"""
