-- annotate.lua — publish a holder's note about itself, or take it back; and renew its lease.
--
-- KEYS[1]  lock      KEYS[2]  fence     KEYS[3]  queue     KEYS[4]  waiters   KEYS[5]  held
--                    what they hold: common.lua
-- KEYS[6]  notes     hash: holder -> its note. One counts only while its holder holds the lock
-- ARGV[1]  owner     ARGV[2]  token     ARGV[3]  weight    ARGV[4]  ttl
--                    the lease: lease.lua
-- ARGV[5]  note      none: it is taken back
--
-- Returns  r         done, and the lease lives for a full ttl
--          n, m      not ours, missing: nothing changed
--
-- Why a script: a note must not be written by one that holds no more.

-- With the notes as its only key, it makes the note of ARGV[1] live for ARGV[2] ms. That call goes
-- with a renewal, which must not name a key that may be missing: see renew.lua.
if #KEYS == 1 then
  if redis.call('HGET', KEYS[1], ARGV[1]) and redis.call('PTTL', KEYS[1]) < tonumber(ARGV[2]) then
    redis.call('PEXPIRE', KEYS[1], ARGV[2])
  end
  return 'r'
end

-- include common.lua
-- include lease.lua

local notes = KEYS[6]

write_nothing()
local state = look()
local result = renew(state)
if result ~= 'r' then return result end
if ARGV[5] then
  -- What former holders left.
  if state.kind == 'exclusive' then call('DEL', notes) end
  call('HSET', notes, owner, ARGV[5])
  -- An extension may have made the lease longer than its TTL.
  call('PEXPIREAT', notes, int(now + math.max(ttl, call('PTTL', lock))))
else
  call('HDEL', notes, owner)
end
return result
