"""Exits with 3, and leaves a worker and a daemon that reuses its PID. The wrapper is process 1."""

import os
import signal
import sys
import time
from pathlib import Path


def wait_until(condition):
    while not condition():
        time.sleep(0.01)


command, guard = os.getpid(), os.getppid()
signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
if os.fork():
    sys.exit(3)
os.setpgid(0, 0)
input()  # The wrapper knows that the command has ended.
if not os.fork():
    Path("/proc/sys/kernel/ns_last_pid").write_text(str(command - 1))
    if not os.fork():
        os.setsid()
        signal.pause()
    sys.exit()
os.wait()
wait_until(lambda: os.getsid(command) == command)
if sys.argv[1] == "killed":
    os.kill(guard, signal.SIGKILL)
    wait_until(lambda: os.getppid() == 1)
os.kill(1, signal.SIGTSTP)
input()  # The wrapper has passed it on.
os.kill(1, signal.SIGUSR1)
assert signal.sigtimedwait([signal.SIGUSR1], 30), "the worker got no signal"
status = Path(f"/proc/{command}/status")
print("pending:", int(status.read_text().split("ShdPnd:")[1].split()[0], 16))
