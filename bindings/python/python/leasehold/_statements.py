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


_COMMENT = r"/\*.*?\*/|--[^\n]*"
_MYSQL_COMMENT = rf"{_COMMENT}|#[^\n]*"
_FIRST_WORD = re.compile(rf"(?s)(?:[\s(]|{_MYSQL_COMMENT})*+(\w*)")
_READS = """SELECT WITH TABLE VALUES SHOW EXPLAIN DESCRIBE DESC DECLARE FETCH CLOSE LOCK SET RESET
    USE PRAGMA BEGIN START RELEASE COMMIT"""
_KINDS = dict.fromkeys(_READS.split(), Kind.READ) | {
    "SAVEPOINT": Kind.SAVEPOINT,
    "ROLLBACK": Kind.ROLLBACK,
}
_COUNTED = re.compile(r"(?is)(?!.*\bIGNORE\b)\s*(?:UPDATE|DELETE)\s[^;]*;?\s*")
_DDL = re.compile(r"(?i)\s*(?:CREATE|ALTER|DROP|RENAME|TRUNCATE)\s[^;]*;?\s*")
_FROM = re.compile(r"(?i)\bFROM\b")
_LOCKING = re.compile(r"(?i)\b(?:FOR\s+(?:UPDATE|SHARE)|LOCK\s+IN\s+SHARE\s+MODE)\b")


def _inner_write(*, is_mysql: bool) -> re.Pattern[str]:
    """Finds a write in a statement that begins like a read."""
    comment = _MYSQL_COMMENT if is_mysql else _COMMENT
    gap = rf"(?:\s|{comment})*+"

    def up_to(keyword: str) -> str:
        return rf"""(?:{comment}|'[^']*'|"[^"]*"|(?!\b{keyword}\b).)*+{keyword}"""

    patterns = [
        # This is in a common table expression, after one, or a further statement, and no function.
        rf"[();]{gap}(?:UPDATE|DELETE|MERGE|(?:INSERT|REPLACE)(?!\s*\())\s",
        rf";{gap}(?:CALL|DO|COPY|TRUNCATE|CREATE|ALTER|DROP|REFRESH)\s",
        # This executes the statement that it explains.
        rf"\bEXPLAIN{gap}(?:\((?:{comment}|(?!ANALY)[^()])*+)?\bANALY[SZ]E\b",
    ]
    if is_mysql:
        patterns.append(rf"\bSET\b{gap}STATEMENT\b(?!{up_to('FOR')}{gap}SELECT\b)")
    else:
        # PostgreSQL's SELECT INTO fills a new table.
        patterns.append(rf"\A{up_to('INTO')}")
    return re.compile("(?is)" + "|".join(patterns))


_INNER_WRITES = {it: _inner_write(is_mysql=it) for it in (False, True)}


def kind_of(sql: str, *, is_mysql: bool) -> Kind:
    if sql.startswith("INSERT INTO fences (resource, fence) "):
        return Kind.CLAIM
    word = _FIRST_WORD.match(sql)
    kind = _KINDS.get(word[1].upper() if word else "", Kind.WRITE)
    return Kind.WRITE if kind is Kind.READ and _INNER_WRITES[is_mysql].search(sql) else kind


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
