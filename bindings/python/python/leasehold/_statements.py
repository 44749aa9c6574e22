"""Tells what a SQL statement does, as far as its text shows that."""

import re
from enum import IntEnum, auto


class Kind(IntEnum):
    """A text with several statements has the greatest of their kinds."""

    READ = auto()
    """It changes no row."""
    SNAPSHOT = auto()
    """MySQL answers this read from the transaction's snapshot, which the first creates."""
    WRITE = auto()
    """It may change rows. An unknown statement counts, because keeping a lock is always safe."""
    CLAIM = auto()


def _not_code(*of_dialect: str) -> re.Pattern[str]:
    """Finds comments, literals, quoted names and placeholders. What is unclosed takes the rest."""
    common = (r"/\*.*?(?:\*/|\Z)", r"`[^`]*`?", r"%\(\w+\)s")
    return re.compile("|".join((*common, *of_dialect)), re.DOTALL)


_NOT_CODE = _not_code(
    r"--[^\n]*",
    r"'(?<=\W[Ee]')(?:[^'\\]|\\.|'')*+'?",
    r"'[^']*'?",
    r'"[^"]*"?',
    r"\$(?<!\w\$)(\w*\$).*?(?:\$\1|\Z)",
)
_NOT_MYSQL_CODE = _not_code(
    r"#[^\n]*", r"--(?!\S)[^\n]*", r"'(?:[^'\\]|\\.)*+'?", r'"(?:[^"\\]|\\.)*+"?'
)
_WORD = re.compile(r"[\w.@:]+")
_SETTINGS = re.compile(r"(?s)\A\s*SET\s+STATEMENT\b.*?\bFOR\b")
_LOCKING = re.compile(r"\b(?:FOR\s+(?:(?:NO\s+KEY\s+)?UPDATE|SHARE)|LOCK\s+IN\s+SHARE\s+MODE)\b")
_READS = re.compile(
    "SELECT|WITH|TABLE|VALUES|SHOW|EXPLAIN|DESCRIBE|DESC|DECLARE|FETCH|CLOSE|LOCK|SET|RESET|USE"
    "|PRAGMA|BEGIN|START|SAVEPOINT|RELEASE|ROLLBACK|COMMIT"
)
_WRITING_WORDS = {
    "SELECT": {"INTO"},
    "WITH": {"INTO", "UPDATE", "DELETE"},
    "EXPLAIN": {"ANALYZE", "ANALYSE"},
}
"""The words that turn a read into a write, by its first word."""
_CLAIMS = ("INSERT INTO fences (resource, fence) ", "UPDATE fences SET fence = fence ")
_COUNTED = re.compile(r"(?is)(?!.*\bIGNORE\b)\s*(?:UPDATE|DELETE)\s[^;]*+;?\s*")
_DDL = re.compile(r"(?i)\s*(?:CREATE|ALTER|DROP|RENAME|TRUNCATE)\s[^;]*+;?\s*")


def kind_of(sql: str, *, is_mysql: bool) -> Kind:
    if sql.startswith(_CLAIMS):
        return Kind.CLAIM
    if sql.startswith(("INSERT ", "UPDATE ", "DELETE ")) and ";" not in sql:
        return Kind.WRITE  # without a scan, because it may have megabytes
    code = (_NOT_MYSQL_CODE if is_mysql else _NOT_CODE).sub(" ", f"{sql}\n;").upper()
    if not code.endswith(";"):
        return Kind.WRITE  # a quote seems unclosed, so the server reads the text differently
    statements = (_SETTINGS.sub("", it) for it in code.split(";"))
    kinds = (_kind_of_one(it, is_mysql=is_mysql) for it in statements)
    # Without any kind, the text is unknown, or a comment that MySQL may execute.
    return max(filter(None, kinds), default=Kind.WRITE)


def _kind_of_one(code: str, *, is_mysql: bool) -> Kind | None:
    if not (first := _WORD.search(code)):
        return None
    if not _READS.fullmatch(first[0]):
        return Kind.WRITE
    code, locks = _LOCKING.subn("", code)
    words = set(_WORD.findall(code))
    if is_mysql:
        words.discard("INTO")  # it fills variables there, and a new table on PostgreSQL
    if not words.isdisjoint(_WRITING_WORDS.get(first[0], ())):
        return Kind.WRITE
    return Kind.SNAPSHOT if is_mysql and "FROM" in words and not locks else Kind.READ


def counts_every_change(sql: str) -> bool:
    """Whether MySQL has written nothing, not even in a trigger, if it counts no row for this."""
    return bool(_COUNTED.fullmatch(sql))


def commits_itself(sql: str) -> bool:
    """Whether MySQL commits this at once, unless it is about a table that nobody else sees."""
    return bool(_DDL.fullmatch(sql))
