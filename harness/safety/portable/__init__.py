"""The modules with which a bug report restores the values that it has left out.

Each bug report gets a copy of the modules, so they may use only the standard library.
"""
