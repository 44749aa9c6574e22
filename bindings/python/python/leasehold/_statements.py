"""Tells what a SQL statement does, as far as its text shows that."""

import re
from enum import Enum, auto


class Kind(Enum):
    READ = auto()
    """It changes no row."""
    WRITE = auto()
    """It may change rows. An unknown statement counts, because keeping a lock is always safe."""
    CLAIM = auto()
    SAVEPOINT = auto()
    ROLLBACK = auto()
    """Back to a savepoint."""


_COMMENT = r"/\*.*?\*/|(?:--|#)[^\n]*"
_GAP = rf"(?:\s|{_COMMENT})*+"
_FIRST_WORD = re.compile(rf"(?s)(?:[\s(]|{_COMMENT})*+(\w*)")
_READS = """SELECT WITH TABLE VALUES SHOW EXPLAIN DESCRIBE DESC DECLARE FETCH CLOSE LOCK SET RESET
    USE PRAGMA BEGIN START RELEASE COMMIT"""
_KINDS = dict.fromkeys(_READS.split(), Kind.READ) | {
    "SAVEPOINT": Kind.SAVEPOINT,
    "ROLLBACK": Kind.ROLLBACK,
}
_INNER_WRITE = re.compile(
    # This is in a common table expression, after one, or a further statement, and no function.
    rf"(?is)[();]{_GAP}(?:UPDATE|DELETE|MERGE|(?:INSERT|REPLACE)(?!\s*\())\s"
    rf"|;{_GAP}(?:CALL|DO|COPY|TRUNCATE|CREATE|ALTER|DROP|REFRESH)\s"
    # PostgreSQL's SELECT INTO fills a new table, while MySQL's sets a variable.
    r"|\bINTO\s++(?!@)"
    # PostgreSQL's EXPLAIN ANALYZE and MariaDB's SET STATEMENT execute another statement.
    rf"|\bEXPLAIN{_GAP}(?:\((?:{_COMMENT}|(?!ANALY)[^()])*+)?\bANALY[SZ]E\b"
    rf"|\bSET\b{_GAP}STATEMENT\s(?![\w\s=,.']*?\bFOR\s+SELECT\b)"
)
_COUNTED = re.compile(r"(?is)(?!.*\bIGNORE\b)\s*(?:UPDATE|DELETE)\s[^;]*;?\s*")
_DDL = re.compile(r"(?i)\s*(?:CREATE|ALTER|DROP|RENAME|TRUNCATE)\s[^;]*;?\s*")
_FROM = re.compile(r"(?i)\bFROM\b")
_LOCKING = re.compile(r"(?i)\b(?:FOR\s+(?:UPDATE|SHARE)|LOCK\s+IN\s+SHARE\s+MODE)\b")


def kind_of(sql: str) -> Kind:
    if sql.startswith("INSERT INTO fences (resource, fence) "):
        return Kind.CLAIM
    word = _FIRST_WORD.match(sql)
    kind = _KINDS.get(word[1].upper() if word else "", Kind.WRITE)
    return Kind.WRITE if kind is Kind.READ and _INNER_WRITE.search(sql) else kind


def reads_snapshot(sql: str) -> bool:
    """Whether MySQL answers this read from the transaction's snapshot, which the first creates."""
    return bool(_FROM.search(sql)) and not _LOCKING.search(sql)


def counts_every_change(sql: str) -> bool:
    """Whether MySQL has written nothing, not even in a trigger, if it counts no row for this."""
    return bool(_COUNTED.fullmatch(sql))


def commits_itself(sql: str) -> bool:
    """Whether MySQL commits this at once, unless it is about a table that nobody else sees."""
    return bool(_DDL.fullmatch(sql))


def savepoint_name(sql: str) -> str:
    return sql.split()[-1]
