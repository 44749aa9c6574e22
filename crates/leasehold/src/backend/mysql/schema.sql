-- One row for each name that is held or waited for, or was a few minutes ago.
CREATE TABLE IF NOT EXISTS leasehold_locks (
    -- Bytes, for names that differ in a space at their end are two.
    name VARBINARY(768) NOT NULL PRIMARY KEY,
    -- A random number of the write that made it this.
    version BIGINT NOT NULL,
    written DATETIME(6) NOT NULL,
    -- The last fencing token that the name gave; in the row ~removed the greatest of those that are gone.
    token BIGINT NOT NULL,
    is_free BOOLEAN NOT NULL,
    -- Who holds and who waits.
    entry MEDIUMTEXT NOT NULL,
    KEY (is_free, written)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC CHARACTER SET utf8mb4;

-- What one process has to tell the clients of another. Read ten times a second, and gone soon after.
CREATE TABLE IF NOT EXISTS leasehold_news (
    id BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY,
    client VARCHAR(64) NOT NULL,
    written DATETIME(6) NOT NULL,
    message TEXT NOT NULL,
    KEY (client)
) ENGINE = InnoDB CHARACTER SET utf8mb4;

INSERT IGNORE INTO leasehold_locks VALUES ('~removed', 0, UTC_TIMESTAMP(6), 0, TRUE, '')
