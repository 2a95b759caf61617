-- One row for each lock that is held, or was in the last hour. Times are UTC.
CREATE TABLE IF NOT EXISTS distlock_locks (
  name VARBINARY(512) NOT NULL,
  owner VARBINARY(1024) NOT NULL,
  request BIGINT UNSIGNED NOT NULL,
  expires DATETIME(6) NOT NULL,
  PRIMARY KEY (name),
  KEY expires (expires)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- The last fencing token, of all locks together.
CREATE TABLE IF NOT EXISTS distlock_tokens (
  id TINYINT UNSIGNED NOT NULL,
  last BIGINT UNSIGNED NOT NULL,
  PRIMARY KEY (id)
) ENGINE = InnoDB;

-- Tokens follow the clock: 2048 for each millisecond since 1970.
INSERT INTO distlock_tokens (id, last) VALUES (1, UNIX_TIMESTAMP(NOW(3)) * 1000 * 2048)
ON DUPLICATE KEY UPDATE last = last;
