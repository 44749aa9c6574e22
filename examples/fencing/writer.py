import os
import sqlite3

import leasehold
from leasehold.fence import Stale, claim

db = sqlite3.connect("demo.db")
locks = leasehold.connect()  # reads LEASEHOLD_URL
try:
    with locks.lock("reports", ttl=5) as guard:
        input(f"process {os.getpid()} holds token {guard.fencing_token}; press Enter to write\n")
        with db:  # commits, or rolls back after an exception
            claim(db, guard)
            db.execute("INSERT INTO reports VALUES (?)", [guard.fencing_token])
        print("written")
except Stale as error:
    print("rejected:", error)
