"""`counter.py URL FILE ROUNDS`: appends fencing tokens to FILE by read-modify-write."""

import sys
import time
from pathlib import Path

import leasehold

url, file, rounds = sys.argv[1], Path(sys.argv[2]), int(sys.argv[3])
lock = leasehold.connect(url).lock("counter", wait=120)
for _ in range(rounds):
    with lock as guard:
        before = file.read_text()
        time.sleep(0.005)
        file.write_text(f"{before}{guard.fencing_token}\n")
