//! Locks that nobody else wants, one or two in a call.

use super::Case;

/// With two owners the call is about this lock and `OTHER`; after `twice`, both times about this.
pub(super) const CASES: &[Case] = &[
    (
        "a free lock is taken, and nothing else is written",
        &[],
        "take_free A 60000",
        "~1",
        &[
            ("GET LOCK", "A~1"),
            ("GET FENCE", "~1"),
            ("PTTL LOCK", "50000..60000"),
            ("DBSIZE", "2"),
        ],
    ),
    (
        "of a lock that is held only this is said",
        &["SET LOCK A~0 PX 60000"],
        "take_free B 60000",
        "0",
        &[("GET LOCK", "A~0"), ("GET FENCE", "~0"), ("DBSIZE", "2")],
    ),
    (
        "nobody who waits for a free lock is passed",
        &["ZADD QUEUE 5 C"],
        "take_free A 60000",
        "0",
        &[("EXISTS LOCK", "0"), ("ZCARD QUEUE", "1")],
    ),
    (
        "one call takes two, each for its time",
        &[],
        "take_free A B 60000 30000",
        "~1 1000000000000000..9000000000000000",
        &[
            ("GET LOCK", "A~1"),
            ("PTTL LOCK", "50000..60000"),
            ("PTTL OTHER", "20000..30000"),
        ],
    ),
    (
        "one time serves both",
        &[],
        "take_free A B 60000",
        "~1 1000000000000000..9000000000000000",
        &[
            ("PTTL LOCK", "50000..60000"),
            ("PTTL OTHER", "50000..60000"),
        ],
    ),
    (
        "a counter that is no number gives way to the clock",
        &["SET FENCE sixteen-letters!"],
        "take_free A 60000",
        "1000000000000000..7000000000000000",
        &[("GET FENCE", "1000000000000000..7000000000000000")],
    ),
    (
        "a counter of another type fails only its own lock",
        &["DEL FENCE", "HSET FENCE field value"],
        "take_free A B 60000",
        "0 1000000000000000..9000000000000000",
        &[("EXISTS LOCK", "0"), ("EXISTS OTHER", "1")],
    ),
    (
        "the one that is free is taken, whatever the other is",
        &["SET OTHER C~0 PX 60000"],
        "take_free A B 60000 60000",
        "~1 0",
        &[("GET LOCK", "A~1"), ("GET OTHER", "C~0")],
    ),
    (
        "a lock that is named twice is taken once",
        &[],
        "twice take_free A B 60000 60000",
        "~1 0",
        &[("GET LOCK", "A~1")],
    ),
    (
        "a lock that nobody waits for is given up, and its note with it",
        &["SET LOCK A~0 PX 60000", "HSET NOTES A text"],
        "drop_free A",
        "1",
        &[("EXISTS LOCK NOTES", "0")],
    ),
    (
        "two are released, each with its note",
        &[
            "SET LOCK A~0",
            "HSET NOTES A text",
            "SET OTHER B~0",
            "HSET OTHER_NOTES B text",
        ],
        "drop_free A B",
        "1",
        &[("EXISTS LOCK NOTES OTHER OTHER_NOTES", "0")],
    ),
    (
        "a key of another type stays, and the other lock is released",
        &["HSET LOCK field value", "SET OTHER B~0"],
        "drop_free A B",
        "0 1",
        &[("EXISTS LOCK", "1"), ("EXISTS OTHER", "0")],
    ),
    (
        "what another has stays",
        &["SET LOCK A~0 PX 60000"],
        "drop_free B",
        "0",
        &[("GET LOCK", "A~0")],
    ),
    (
        "a lock that others wait for stays for a call that serves them",
        &["SET LOCK A~0 PX 60000", "ZADD QUEUE 5 C"],
        "drop_free A",
        "0",
        &[("GET LOCK", "A~0"), ("ZCARD QUEUE", "1")],
    ),
    (
        "of two, the one that nobody waits for is given up",
        &[
            "SET LOCK A~0 PX 60000",
            "ZADD QUEUE 5 C",
            "SET OTHER B~0 PX 60000",
        ],
        "drop_free A B",
        "0 1",
        &[("GET LOCK", "A~0"), ("EXISTS OTHER", "0")],
    ),
];
