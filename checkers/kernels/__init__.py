"""Support for *kernels*: the inner loops of the checker, which Cython compiles and which also run as plain Python.

The kernels themselves are beside the engines that use them. `loader.SOURCES` lists them.
"""
