"""Run kernels as plain Python, or compile them with numba."""
