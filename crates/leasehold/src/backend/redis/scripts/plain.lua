-- plain.lua — the mark that spares a semaphore from reading its holders. It stands in each script
-- where "include plain.lua" is, behind the definitions of call and int.
--
-- Holders are plain if each is `<owner>1` or `~kept;<owner>1`. Then their count is the permits in
-- use, and each can be looked up. Their key then expires MARK ms after the lock.
--
-- KEYS     of the script it stands in
-- ARGV     the same
--
-- Returns  nothing
--
-- Why like this: clients without the mark give both keys one expiry whenever they add a holder. So
-- they remove this mark, whereas they would leave a stored total wrong.

-- A slot's migration adds its delay to a key's expiry, so this is odd, and above the default node
-- timeout of a cluster.
local MARK = 17300

-- Redis 6.2 only tells the time that is left, which runs on between the two readings.
local function is_plain(lock, held)
  local left = call('PTTL', lock)
  local longer = call('PTTL', held) - left
  return longer > MARK - 3 and longer <= MARK
end

-- The lock lives as long as its longest holder; none left, nothing left.
local function follow_holders(lock, held, plain)
  local last = call('ZREVRANGE', held, 0, 0, 'WITHSCORES')[2]
  if not last then return call('DEL', lock, held) end
  call('PEXPIREAT', lock, last)
  call('PEXPIREAT', held, plain and int(last + MARK) or last)
end
