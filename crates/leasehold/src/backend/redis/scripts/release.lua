-- release.lua — give up whatever an owner has of a name: the lock, a place in the queue, or both;
-- then hand the lock to the waiters that fit.
--
-- KEYS[1]  lock      KEYS[2]  fence     KEYS[3]  queue     KEYS[4]  waiters   KEYS[5]  held
--                    what they hold: common.lua
-- KEYS[6]  notes     hash: holder -> its note
-- ARGV[1]  owner     unique per acquisition, ends in `;`
-- ARGV[2]  hold      minimum hold in ms, counted from the grant, or for a permit from now; 0 for none
-- ARGV[3]  quiet     present in a grace period: no waiter is served
--
-- Returns  1                released
--          2                released, and the name stays taken for the rest of the minimum hold
--          0                the owner did not hold it
--          {one of these, reason}   the same, and waiters that fit were left: the server's reason,
--                           or `spent` to call again because this call met too many dead ones
--
-- Why a script: the comparison, the deletion and the hand-off must be one step.

-- The usual hand-off first, from one that holds alone to the next that wants to. It does without
-- the functions, for defining them would double its time. Whatever else there is to do, it leaves
-- to what follows, and has written no more than a fencing token.
local value = ARGV[2] == '0' and not ARGV[3] and redis.pcall('GET', KEYS[1])
if type(value) == 'string' and string.sub(value, 1, #ARGV[1]) == ARGV[1] then
  local call, try = redis.call, redis.pcall
  local lock, fence, queue, waiters = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
  local first, second = unpack(call('ZRANGE', queue, 0, 1))
  local ttl, alive, seq, channel = string.match(first and call('HGET', waiters, first) or '',
    '^x|0|1|(%d+)|0|(%d+)|(%d+)|%d+|(.+)$')
  local lives, asks = string.match(second and call('HGET', waiters, second) or '',
    '^[xs]|%d+|%d+|%d+|%d+|(%d+)|%d+|(%d+)|')
  local time = call('TIME')
  local now = math.floor(time[1] * 1000 + time[2] / 1000)
  local lease = math.min(ttl or 0, 9000)
  local token = time[1] .. string.sub('00000' .. time[2], -6)
  local last = ttl and try('GET', fence) or ''
  -- Both live, and the second will ask again before the lock can change hands.
  if ttl and tonumber(alive) >= now and type(last) == 'string' and last < token
      and (not second or lives and tonumber(lives) >= now and tonumber(asks) <= now + lease + 5)
      and (try('PUBSUB', 'NUMSUB', channel)[2] or 0) > 0
      and try('SET', fence, token).ok then
    local name = string.match(queue, '}~queue:(.*)$')
    local news = table.concat({ 'granted', token, seq, first, name }, ' ')
    local heard = try('PUBLISH', channel, news)
    if type(heard) == 'number' and heard > 0 then
      call('ZREM', queue, first)
      call('HDEL', waiters, first)
      call('DEL', KEYS[6])
      call('SET', lock, first .. token, 'PX', lease)
      return 1
    end
  end
end

-- include common.lua

local owner, hold = ARGV[1], tonumber(ARGV[2])

-- What is left of the minimum hold. Never more than all of it: the fencing token tells the time
-- of the grant, and may run ahead of a clock that was set back.
local function left(granted_ms)
  return math.min(hold, math.max(0, hold - (now - math.floor(granted_ms))))
end

-- Gives up what the owner holds, if it holds anything; and says what the name is then, if that is
-- known.
local function give_up(state)
  if state.kind == 'exclusive' and state.owner == owner then
    local rest = left(tonumber(state.token) / 1000)
    if rest == 0 then
      call('DEL', lock, KEYS[6])
      return 1, { kind = 'free', value = '' }
    end
    call('DEL', KEYS[6])
    call('SET', lock, '~kept;' .. state.value, 'PXAT', int(now + rest))
    return 2
  end
  write_nothing()
  if state.kind ~= 'shared' then return 0 end
  local member = find_member(owner, 1, state, true)
  if not member then return 0 end
  local _, weight, granted = split_member(member)
  call('ZREM', held, member)
  call('HDEL', KEYS[6], owner)
  local rest = state.limit > 0 and hold or left(granted or tonumber(state.token) / 1000)
  if rest > 0 then call('ZADD', held, int(now + rest), '~kept;' .. owner .. int(weight)) end
  follow_holders(lock, held, state.plain)
  return rest > 0 and 2 or 1
end

local result, state = give_up(look())
if not state then
  -- It may wait, and who holds alone does not.
  if call('EXISTS', queue) == 0 then return result end
  forget(owner)
  state = look()
end
if ARGV[3] then return result end
local _, _, left = settle(state)
if left and left ~= 'again' then return { result, left } end
return result
