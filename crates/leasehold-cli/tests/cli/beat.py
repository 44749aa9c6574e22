"""Sends heartbeats: touches the file FILE all the time, in the way that is asked for.

usage: beat.py FILE plain|thread|chain|daemon
"""

import ctypes
import os
import signal
import sys
import threading
import time

file, how = sys.argv[1:]
end = time.monotonic() + 120


def beat():
    while time.monotonic() < end:
        os.utime(file)
        time.sleep(0.0005)
    os._exit(0)


open(file, "a").close()
signal.signal(signal.SIGTERM, signal.SIG_IGN)
if how == "daemon":
    if os.fork():
        os._exit(0)
    os.setsid()
    if os.fork():
        os._exit(0)
if how == "thread":
    # The first thread ends and another goes on: the process looks like a dead one.
    threading.Thread(target=beat).start()
    ctypes.CDLL(None).syscall(60, 0)
if how == "chain":
    # Each lives for a moment and leaves a child.
    while time.monotonic() < end:
        os.utime(file)
        if os.fork():
            os._exit(0)
beat()
