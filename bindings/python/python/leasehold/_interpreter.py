"""Refuses an interpreter that cannot load the native module, before it tries."""

import sys

if "t" in getattr(sys, "abiflags", ""):
    raise ImportError("leasehold does not support free-threaded Python: use a standard build")
