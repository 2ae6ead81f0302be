"""Systems whose shapes and defects are settings, including those of the matrix.

Most are built on `ailing_server`. Nodes get copies of these files, which therefore import each other by bare names.
"""
