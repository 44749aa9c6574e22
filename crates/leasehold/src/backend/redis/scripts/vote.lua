-- vote.lua — one node's vote: give a lock to an owner that has not asked here before.
--
-- KEYS[1]  lock     as common.lua has it; here always held by one alone
-- KEYS[2]  votes    mark.lua
-- KEYS[3]  queue    waiters by their numbers; only waiting calls pass KEYS[3..5] and ARGV[5..8]
-- KEYS[4]  waiters  the same by their expiries, in ms since 1970; also each client that has been
--                   given a turn and has not been heard from since
-- KEYS[5]  turn     exists while the lock is reserved; leave.lua writes it
-- ARGV[1]  mark     what the client knows of this node's data
-- ARGV[2]  owner    unique per attempt, ends in `;`
-- ARGV[3]  ttl      ms
-- ARGV[4]  slot     of the lock: those in one slot share a counter
-- ARGV[5]  yields   1 to be refused while the lock is reserved; else empty
-- ARGV[6]  waiter   `TICKET:CLIENT`, to enter the queue or stay in it; else absent
-- ARGV[7]  number   its place
-- ARGV[8]  usable   ms for which it can still use a turn; the place lasts no longer
--
-- Returns  token    granted
--          {value, remaining, now}  another has it: the lock's value, empty if it is no string; ms
--                   until it expires, -1 never; the server's time in µs
--          {value, remaining, now, last, turn}  the same for a waiting call, with the queue's highest
--                   number and the ms left of a reservation; `remaining` is -2 if it is only reserved
--          unmarked the data are not those that the client knows
--
-- Why a script: data, lock and counter must be of one moment. An owner that holds is not granted
-- again: an attempt that is carried out twice can break the order of fencing tokens. They are taken
-- from the clock in whole seconds, so that nodes mostly agree.
--
-- The queue is advisory: it can withhold a vote, but never causes one, and its errors are ignored.

local call, try = redis.call, redis.pcall
local TURN, PLACE = 250, 3000
local known = call('HMGET', KEYS[2], 'mark', ARGV[4])
if known[1] ~= ARGV[1] then return 'unmarked' end
local value = try('GET', KEYS[1])
local time = call('TIME')

-- A grant keeps the place too, because the other nodes may refuse. The release removes it.
local function enter(limit)
  local lifetime = math.min(PLACE, limit, tonumber(ARGV[8]) or PLACE)
  local now = time[1] * 1000 + math.floor(time[2] / 1000)
  try('ZADD', KEYS[3], ARGV[7], ARGV[6])
  try('ZADD', KEYS[4], string.format('%.0f', now + lifetime), ARGV[6])
  try('ZREM', KEYS[4], string.match(ARGV[6], '[^:]*$'))
  try('PEXPIRE', KEYS[3], PLACE)
  try('PEXPIRE', KEYS[4], PLACE)
  -- Each call adds at most one place, so dead waiters cannot accumulate.
  local oldest = try('ZRANGE', KEYS[4], 0, 1, 'WITHSCORES')
  for i = 1, #oldest, 2 do
    if (tonumber(oldest[i + 1]) or 0) <= now then
      try('ZREM', KEYS[3], oldest[i])
      try('ZREM', KEYS[4], oldest[i])
    end
  end
end

local turn = KEYS[5] and tonumber(try('PTTL', KEYS[5])) or 0
if turn < 0 or turn > TURN then turn = 0 end
if value or (turn > 0 and ARGV[5] == '1') then
  if type(value) == 'table' then
    -- Any other refusal says nothing about the lock, and is the answer.
    if not string.find(value.err, 'WRONGTYPE', 1, true) then return value end
    value = ''
  end
  -- No more of a foreign value than can be shown.
  local refusal = { string.sub(value or '', 1, 2048), call('PTTL', KEYS[1]),
    time[1] .. string.format('%06d', time[2]) }
  if KEYS[5] then
    if ARGV[6] then enter(PLACE) end
    refusal[4], refusal[5] = try('ZRANGE', KEYS[3], -1, -1, 'WITHSCORES')[2] or '0', turn
  end
  return refusal
end
local token = math.max(time[1] * 1000000, (tonumber(known[2] or 0) or 0) + 1)
token = string.format('%.0f', math.min(token, 9007199254740992))
-- The counter first: what a full server refuses, it refuses at the first write.
call('HSET', KEYS[2], ARGV[4], token)
call('SET', KEYS[1], ARGV[2] .. token, 'PX', ARGV[3])
if ARGV[6] then enter(tonumber(ARGV[3])) end
return token
