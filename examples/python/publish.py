# Readers find the file in the table published (name text PRIMARY KEY, path text).
# The batches are not one snapshot, and nothing deletes old or partial files.
import csv
import os

from leasehold.fence import claim

BATCH = "SELECT id, balance FROM accounts WHERE id > %s ORDER BY id LIMIT 1000"
PUBLISH = "INSERT INTO published VALUES ('accounts', %s) ON CONFLICT (name) DO UPDATE SET path = excluded.path"


def publish(locks, db, folder):  # db is a psycopg connection with autocommit=True
    with locks.lock("publish/accounts", wait=0) as guard:
        path, last_id = f"{folder}/accounts-{guard.fencing_token}.csv", 0
        with open(path, "x", newline="") as file:
            while rows := db.execute(BATCH, [last_id]).fetchall():
                guard.check()
                csv.writer(file).writerows(rows)
                last_id = rows[-1][0]
            file.flush()
            os.fsync(file.fileno())
        with db.transaction():
            claim(db, guard)
            db.execute(PUBLISH, [path])
