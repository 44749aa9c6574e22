-- reclaim.lua — write the lease of a valid guard again, which a crash or a failover may have lost.
-- The core's `Entry::reclaim` is its specification.
--
-- KEYS[1]  lock       KEYS[2]  fence     KEYS[3]  queue     KEYS[4]  waiters   KEYS[5]  held
--                     what they hold: common.lua
-- KEYS[6]  notes      hash: holder -> its note
-- ARGV[1]  owner      ARGV[2]  token
-- ARGV[3]  mode       ARGV[4]  limit     ARGV[5]  weight    as in acquire.lua
-- ARGV[6]  ttl        ms that are left of its validity or its minimum hold
-- ARGV[7]  granted    when it was granted, in server ms; 0 if it has no minimum hold
-- ARGV[8]  confirmed  server microseconds, no later than its last confirmed request
-- ARGV[9]  start      and ARGV[10] the end of the grace period, in server microseconds
--
-- Returns  1          the server has the lease
--          0          it is too late, or the name was or may have been granted since
--
-- Why a script: the comparisons and the write must be one step. It serves no waiter, because another
-- holder may be about to reclaim its own lease.

-- include common.lua

local owner, token, number = ARGV[1], ARGV[2], tonumber(ARGV[2])
local want = { mode = ARGV[3], limit = tonumber(ARGV[4]), weight = tonumber(ARGV[5]),
  ttl = tonumber(ARGV[6]), hold = tonumber(ARGV[7]), granted = tonumber(ARGV[7]) }
local confirmed, start = tonumber(ARGV[8]), tonumber(ARGV[9])

local function is_ours(state)
  if state.token ~= token then return false end
  if want.mode == 's' then return state.kind == 'shared' and state.limit == want.limit end
  return state.kind == 'exclusive' and state.owner == owner
end

-- Only an earlier holder whose release was lost gives way, or the writer whose lost downgrade began
-- this phase.
local function gives_way(state)
  if not state.token then return state.kind == 'free' end
  if state.token ~= token then return tonumber(state.token) < number end
  return state.kind == 'exclusive' and want.mode == 's' and want.limit == 0
end

if now_us >= tonumber(ARGV[10]) then return 0 end
write_nothing()
local state = look()
if not is_ours(state) then
  if not gives_way(state) then return 0 end
  -- A rival may have come and gone: after the last confirmation, or on this server.
  local last = tonumber(call('GET', fence) or 0) or 0
  if last > math.max(number, confirmed) then return 0 end
  if last ~= number and last >= start then return 0 end
  -- The next token follows the clock, which may be behind that of the former server.
  if number >= now_us and number > last then call('SET', fence, token) end
  call('DEL', lock, held, KEYS[6])
  state = { kind = 'free' }
end

local member = state.kind == 'shared' and find_member(owner, want.weight, state, want.hold > 0)
if member then
  lengthen(state, member, now + want.ttl)
elseif state.kind == 'exclusive' then
  if want.ttl > call('PTTL', lock) then call('PEXPIREAT', lock, int(now + want.ttl)) end
else
  -- This may overfill a semaphore, whose restored permits may all have been released.
  seat(state, owner, want, token)
end
-- The rollback may have put the holder back into the queue.
forget(owner)
return 1
